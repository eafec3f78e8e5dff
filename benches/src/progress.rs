//! Progress on standard error: a line for each step, and a bar if that is a terminal.

use indicatif::{ProgressBar, ProgressStyle};
use std::time::Duration;

const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// Shows `title` and the elapsed time while `work` runs.
pub(crate) async fn step<T>(title: &str, work: impl Future<Output = T>) -> T {
    eprintln!("{title}");
    show(ProgressBar::no_length(), "  {elapsed}", work).await
}

/// The same for work whose duration is known.
pub(crate) async fn timed_step<T>(title: &str, duration: Duration, work: impl Future<Output = T>) -> T {
    eprintln!("{title} ({duration:?})");
    show(ProgressBar::new(duration.as_secs()), "  {bar:40} {pos}/{len} s", work).await
}

async fn show<T>(bar: ProgressBar, template: &str, work: impl Future<Output = T>) -> T {
    bar.set_style(ProgressStyle::with_template(template).expect("the templates are valid"));
    let mut redraws = tokio::time::interval(REDRAW_INTERVAL);
    let mut work = Box::pin(work);
    loop {
        tokio::select! {
            result = &mut work => {
                bar.finish_and_clear();
                return result;
            }
            _ = redraws.tick() => bar.set_position(bar.elapsed().as_secs()),
        }
    }
}

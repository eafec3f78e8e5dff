//! Bar charts by day, as SVG. They contain only dates and numbers, and never a user's text. The style sheet gives them their colors.

use flotilla_metadata::{clock, state::usage_days::DAY_MS};
use flotilla_proto::{admin::overview::Day, browse::Time};
use maud::{Markup, PreEscaped, html};
use plotters::prelude::{BLACK, ChartBuilder, Color as _, IntoDrawingArea as _, Rectangle, SVGBackend};

const PIXELS: (u32, u32) = (360, 150);
/// The axis has at least so many days, so that the first bars of a new registry do not fill the chart.
const DAYS_MIN: u64 = 14;
const HALF_BAR: f64 = 0.38;

/// One figure of each day.
pub(super) struct Series {
    pub(super) title: &'static str,
    pub(super) value: fn(&Day) -> u64,
    pub(super) format: fn(u64) -> String,
}

/// Like `2027-01-31`.
pub(super) fn date(time: Time) -> String {
    clock::rfc3339(time.0).split('T').next().unwrap_or_default().to_owned()
}

/// `days` are sorted, and the last one is the newest.
pub(super) fn bars(series: &Series, days: &[Day]) -> Markup {
    html! { div.chart role="img" aria-label={ (series.title) " per day; see the table below for the data" } {
        (PreEscaped(draw(series, days).unwrap_or_default()))
    } }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "labels stand at whole days since 1970")]
fn draw(series: &Series, days: &[Day]) -> Option<String> {
    let number_of = |day: &Day| day.start.0 / DAY_MS;
    let last = number_of(days.last()?);
    let first = number_of(days.first()?).min(last.saturating_sub(DAYS_MIN - 1));
    let highest = days.iter().map(series.value).max()?.max(4);

    let mut svg = String::new();
    let area = SVGBackend::with_string(&mut svg, PIXELS).into_drawing_area();
    let mut chart = ChartBuilder::on(&area)
        .margin(8)
        .margin_right(16)
        .x_label_area_size(20)
        .y_label_area_size(56)
        .build_cartesian_2d(first as f64 - 0.5..last as f64 + 0.5, 0..highest.saturating_add(highest / 10))
        .ok()?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        // With 0, plotters never returns.
        .max_light_lines(1)
        .x_labels(5)
        .y_labels(4)
        .x_label_formatter(&|day| date(Time(*day as u64 * DAY_MS)).split_off("2027-".len()))
        .y_label_formatter(&|value| (series.format)(*value))
        .draw()
        .ok()?;

    let bar = |day: &Day| {
        let middle = number_of(day) as f64;
        Rectangle::new([(middle - HALF_BAR, 0), (middle + HALF_BAR, (series.value)(day))], BLACK.filled())
    };
    chart.draw_series(days.iter().map(bar)).ok()?;
    area.present().ok()?;
    drop((chart, area));
    Some(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_day_gets_one_bar_whatever_its_value() {
        let series = Series { title: "Stored", value: |day| day.bytes, format: flotilla_client::words::size };
        for (count, bytes) in [(1, 0), (2, 7), (90, 1 << 50)] {
            let day = |number: u64| Day { start: Time((20_000 + number) * DAY_MS), bytes, ..Day::default() };
            let days = Vec::from_iter((0..count).map(day));
            assert_eq!(draw(&series, &days).unwrap().matches("<rect").count(), days.len());
        }
    }
}

//! The picture of a suite: latency against offered rate, with a colour for each scenario.

use crate::outcome::Outcome;
use anyhow::Result;
use plotters::prelude::*;
use std::ops::Range;

/// Colours of Okabe and Ito, which people with weak colour vision can tell apart.
pub(crate) const COLOURS: [RGBColor; 6] = [
    RGBColor(0, 114, 178),
    RGBColor(230, 159, 0),
    RGBColor(0, 158, 115),
    RGBColor(213, 94, 0),
    RGBColor(204, 121, 167),
    RGBColor(0, 0, 0),
];

/// An SVG document with the rows that had an offered rate. The legend counts the failures of all.
pub fn svg(all: &[Outcome]) -> Result<String> {
    let rows: Vec<(f64, &Outcome)> =
        all.iter().filter(|row| row.ops > 0).filter_map(|row| Some((row.offered_per_second?, row))).collect();
    let rates = decades(rows.iter().map(|(rate, _)| *rate));
    let times = decades(rows.iter().flat_map(|(_, row)| [row.latency_us.p50 / 1e3, row.latency_us.p99 / 1e3]));
    let mut text = String::new();
    {
        let area = SVGBackend::with_string(&mut text, (900, 560)).into_drawing_area();
        area.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&area)
            .caption("Latency against offered rate: p99 (line) and median (dashes)", ("sans-serif", 22))
            .margin(25)
            .x_label_area_size(50)
            .y_label_area_size(70)
            .build_cartesian_2d(rates.log_scale(), times.log_scale())?;
        let label = |value: &f64| format!("{}", (value * 1e6).round() / 1e6);
        chart
            .configure_mesh()
            .x_desc("operations offered per second")
            .y_desc("milliseconds since an operation was due")
            .x_label_formatter(&label)
            .y_label_formatter(&label)
            .label_style(("sans-serif", 16))
            .light_line_style(BLACK.mix(0.04))
            .draw()?;
        let cases = all.chunk_by(|one, next| one.label("row") == next.label("row"));
        for (steps, colour) in cases.zip(COLOURS.into_iter().cycle()) {
            let name = steps[0].label("row");
            let legend = match steps.iter().flat_map(|step| step.errors.values()).sum::<u64>() {
                0 => name.to_owned(),
                failed => format!("{name}: {failed} FAILED"),
            };
            let drawn = || rows.iter().filter(|(_, row)| row.label("row") == name);
            let points =
                |time: fn(&Outcome) -> f64| drawn().map(|(rate, row)| (*rate, time(row) / 1e3)).collect::<Vec<_>>();
            let style = colour.filled().stroke_width(2);
            chart.draw_series(DashedLineSeries::new(points(|row| row.latency_us.p50), 5, 4, style))?;
            chart
                .draw_series(LineSeries::new(points(|row| row.latency_us.p99), style).point_size(3))?
                .label(legend)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperRight)
            .label_font(("sans-serif", 16))
            .background_style(WHITE.mix(0.8))
            .draw()?;
        area.present()?;
    }
    Ok(text)
}

/// The whole powers of ten around the values.
pub(crate) fn decades(values: impl Iterator<Item = f64>) -> Range<f64> {
    let powers = values.filter(|value| *value > 0.0).map(|value| value.log10().floor() as i32);
    let (low, high) = powers.map(|power| (power, power)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or((0, 0));
    10_f64.powi(low)..10_f64.powi(high + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_holds_all_values_and_is_never_empty() {
        assert_eq!(decades([0.3, 0.0, 250.0].into_iter()), 0.1..1_000.0);
        assert_eq!(decades([10.0].into_iter()), 10.0..100.0);
        assert!(svg(&[]).expect("an empty plot").contains("operations offered per second"));
    }
}

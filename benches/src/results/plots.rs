//! The plots of a phase, as SVG.

use super::{Measured, Operation};
use crate::plot::{COLOURS, decades};
use anyhow::Result;
use plotters::{coord::Shift, prelude::*};
use std::collections::BTreeSet;

const SIZE: (u32, u32) = (900, 320);
const CAPTION_FONT: (&str, u32) = ("sans-serif", 19);
const LABEL_FONT: (&str, u32) = ("sans-serif", 15);
/// Height in pixels of the strip below a plot that holds its legend.
const LEGEND_HEIGHT: u32 = 28;
/// Share of an operation's width that its bars fill.
const BARS_WIDTH: f64 = 0.7;

/// For each operation and registry, a dark bar up to the median and a light one up to the p99.
pub(super) fn percentiles(results: &[Measured<'_>]) -> Result<String> {
    let all_stats = || results.iter().flat_map(|measured| &measured.result.operations);
    let operations: Vec<Operation> =
        BTreeSet::from_iter(all_stats().map(|(operation, _)| *operation)).into_iter().collect();
    let millis = decades(all_stats().flat_map(|(_, stats)| [stats.p50_ms, stats.p99_ms]));
    let legend: Vec<_> =
        results.iter().map(|measured| (measured.name.to_owned(), colour(measured).to_rgba())).collect();

    draw(&legend, |area| {
        // Operation number n is centred on x = n.
        let mut chart = frame(area, "Latency: median (dark) and p99 (light)")
            .build_cartesian_2d(-0.5..operations.len().max(1) as f64 - 0.5, millis.clone().log_scale())?;
        let name_at = |x: &f64| {
            let is_centre = (x - x.round()).abs() < 1e-6;
            operations.get(x.round() as usize).filter(|_| is_centre).map(Operation::to_string).unwrap_or_default()
        };
        chart
            .configure_mesh()
            .disable_x_mesh()
            .x_labels(operations.len() + 1)
            .x_label_formatter(&name_at)
            .y_desc("milliseconds")
            .y_label_formatter(&axis_label)
            .label_style(LABEL_FONT)
            .light_line_style(TRANSPARENT)
            .draw()?;

        let width = BARS_WIDTH / results.len() as f64;
        for (position, measured) in results.iter().enumerate() {
            for (centre, operation) in operations.iter().enumerate() {
                let Some(stats) = measured.result.operations.get(operation) else { continue };

                let left = centre as f64 - BARS_WIDTH / 2.0 + position as f64 * width;
                let bar = |top: f64, opacity: f64| {
                    let corners = [(left, millis.start), (left + width, top.max(millis.start))];
                    Rectangle::new(corners, colour(measured).mix(opacity).filled())
                };
                chart.draw_series([bar(stats.p99_ms, 0.35), bar(stats.p50_ms, 1.0)])?;
            }
        }
        Ok(())
    })
}

/// The slowest manifest read and write of each second. Checkpoints and failovers show as peaks.
pub(super) fn timeline(results: &[Measured<'_>]) -> Result<String> {
    let mut legend = Vec::new();
    let mut lines: Vec<Vec<(f64, f64)>> = Vec::new();
    for measured in results {
        for (operation, opacity) in [(Operation::ManifestGet, 1.0), (Operation::ManifestPush, 0.35)] {
            let Some(stats) = measured.result.operations.get(&operation) else { continue };
            legend.push((format!("{} {operation}", measured.name), colour(measured).mix(opacity)));
            lines.push(stats.max_ms_by_second.iter().map(|(second, millis)| (*second as f64, *millis)).collect());
        }
    }
    let seconds = results.iter().map(|measured| measured.result.seconds).fold(1.0, f64::max);
    let millis = decades(lines.iter().flatten().map(|(_, millis)| *millis));

    let killed_at = results.iter().find_map(|measured| measured.result.killed_at_second);
    if let Some(second) = killed_at {
        legend.push(("kill -9".to_owned(), BLACK.to_rgba()));
        lines.push(vec![(second, millis.start), (second, millis.end)]);
    }

    draw(&legend, |area| {
        let mut chart = frame(area, "Slowest manifest request of each second")
            .build_cartesian_2d(0.0..seconds, millis.clone().log_scale())?;
        chart
            .configure_mesh()
            .x_desc("seconds")
            .x_label_formatter(&axis_label)
            .y_desc("milliseconds")
            .y_label_formatter(&axis_label)
            .label_style(LABEL_FONT)
            .light_line_style(TRANSPARENT)
            .draw()?;

        for (points, (_, colour)) in lines.iter().zip(&legend) {
            let visible = points.iter().map(|(second, value)| (*second, value.max(millis.start)));
            chart.draw_series(LineSeries::new(visible, colour.stroke_width(2)))?;
        }
        Ok(())
    })
}

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Draws `plot` above its legend, where that hides no data.
fn draw(legend: &[(String, RGBAColor)], plot: impl FnOnce(&Area<'_>) -> Result<()>) -> Result<String> {
    let mut svg = String::new();
    {
        let whole = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        let (above, below) = whole.split_vertically(SIZE.1 - LEGEND_HEIGHT);
        plot(&above)?;

        let cells = below.margin(0, 0, 20, 0).split_evenly((1, legend.len().max(4)));
        for (cell, (name, colour)) in cells.iter().zip(legend) {
            cell.draw(&Rectangle::new([(0, 4), (12, 16)], colour.filled()))?;
            cell.draw(&Text::new(name.as_str(), (17, 5), LABEL_FONT))?;
        }
        whole.present()?;
    }
    Ok(svg)
}

fn frame<'a, 'b>(area: &'a Area<'b>, caption: &str) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(caption, CAPTION_FONT).margin(10).x_label_area_size(40).y_label_area_size(65);
    builder
}

fn colour(measured: &Measured<'_>) -> RGBColor {
    COLOURS[measured.index % COLOURS.len()]
}

/// Without the rounding errors of a logarithmic axis.
fn axis_label(value: &f64) -> String {
    ((value * 1e6).round() / 1e6).to_string()
}

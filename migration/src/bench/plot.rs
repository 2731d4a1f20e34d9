//! Plots throughput and latency against the number of requests in flight, or answered against offered load.

use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;

use super::measure::Measured;
use super::overload::Outcome;

const SIZE: (u32, u32) = (1000, 480);
const OVERLOAD_SIZE: (u32, u32) = (720, 400);

/// The curve of one request size, with a point for each number of requests in flight.
struct Curve {
    size: u32,
    points: Vec<(f64, f64)>,
}

/// Draws both charts side by side.
pub(crate) fn draw(file: &Path, results: &[Measured]) -> Result<(), String> {
    let area = SVGBackend::new(file, SIZE).into_drawing_area();
    area.fill(&WHITE).map_err(|error| error.to_string())?;
    let (left, right) = area.split_horizontally(SIZE.0 / 2);
    let throughput = curves(results, |result| result.median().ops_per_s);
    let latency = curves(results, |result| result.median().p50_us as f64);
    chart(&left, "requests per second", &throughput).map_err(|error| error.to_string())?;
    chart(&right, "median latency, microseconds", &latency).map_err(|error| error.to_string())?;
    area.present().map_err(|error| format!("{}: {error}", file.display()))
}

fn curves(results: &[Measured], value: impl Fn(&Measured) -> f64) -> Vec<Curve> {
    let mut sizes: Vec<u32> = results.iter().map(|result| result.setting.size).collect();
    sizes.dedup();
    let curve = |size: u32| {
        let of_size = results.iter().filter(|result| result.setting.size == size);
        let point = |result: &Measured| (f64::from(result.setting.inflight), value(result).max(1.0));
        Curve { size, points: of_size.map(point).collect() }
    };
    sizes.into_iter().map(curve).collect()
}

type Error = Box<dyn std::error::Error>;

/// Both axes are logarithmic.
fn chart(area: &DrawingArea<SVGBackend<'_>, Shift>, title: &str, curves: &[Curve]) -> Result<(), Error> {
    let points = || curves.iter().flat_map(|curve| &curve.points);
    let x = range(points().map(|point| point.0));
    let y = range(points().map(|point| point.1));
    let mut chart = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(70)
        .build_cartesian_2d(x.log_scale(), y.log_scale())?;
    chart.configure_mesh().x_desc("requests in flight").light_line_style(WHITE).draw()?;
    for (place, curve) in curves.iter().enumerate() {
        let color = Palette99::pick(place).to_rgba();
        chart
            .draw_series(LineSeries::new(curve.points.iter().copied(), color.stroke_width(2)).point_size(3))?
            .label(format!("{} bytes", curve.size))
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK)
        .draw()?;
    Ok(())
}

/// Draws the answered against the offered load, beside the most that `capacity` allows.
pub(super) fn draw_overload(file: &Path, outcomes: &[Outcome], capacity: f64) -> Result<(), Error> {
    let area = SVGBackend::new(file, OVERLOAD_SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    let most_offered = outcomes.iter().map(|outcome| outcome.offered).fold(capacity, f64::max) * 1.03;
    let mut chart = ChartBuilder::on(&area)
        .margin(16)
        .x_label_area_size(40)
        .y_label_area_size(56)
        .build_cartesian_2d(0.0..most_offered, 0.0..capacity * 1.25)?;
    let whole = |rate: &f64| format!("{rate:.0}");
    chart
        .configure_mesh()
        .x_desc("offered writes per second")
        .y_desc("answered writes per second")
        .x_label_formatter(&whole)
        .y_label_formatter(&whole)
        .light_line_style(WHITE)
        .draw()?;

    let limit = vec![(0.0, 0.0), (capacity, capacity), (most_offered, capacity)];
    let mut answered: Vec<_> = outcomes.iter().map(|outcome| (outcome.offered, outcome.answered)).collect();
    answered.sort_by(|left, right| left.0.total_cmp(&right.0));
    let curves = [("what apply can do", BLACK.mix(0.3), limit, 0), ("answered", BLUE.to_rgba(), answered, 3)];
    for (name, color, points, point_size) in curves {
        chart
            .draw_series(LineSeries::new(points, color.stroke_width(2)).point_size(point_size))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::MiddleRight)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK)
        .draw()?;
    area.present().map_err(|error| format!("{}: {error}", file.display()).into())
}

/// An axis range that covers all values, with a margin at both ends.
fn range(values: impl Iterator<Item = f64> + Clone) -> std::ops::Range<f64> {
    let low = values.clone().fold(f64::MAX, f64::min);
    let high = values.fold(1.0, f64::max);
    low.min(high) * 0.8..high * 1.3
}

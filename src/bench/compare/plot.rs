//! Plots latency against request rate as an SVG. Reads and writes have one panel each, with logarithmic axes.

/// The results at one request rate. Each array has the latency of reads, then of writes, if the load has any.
pub struct Point {
    pub rate: f64,
    /// Whether the server kept up with this rate.
    pub held: bool,
    pub p50_us: [Option<f64>; 2],
    pub p99_us: [Option<f64>; 2],
}

pub struct Curve {
    pub name: String,
    pub points: Vec<Point>,
}

const WIDTH: f64 = 920.0;
const HEIGHT: f64 = 470.0;
/// The left edge of the first panel, and the right edge of the last.
const LEFT: f64 = 84.0;
const RIGHT: f64 = 896.0;
const PANEL_GAP: f64 = 92.0;
const TOP: f64 = 70.0;
const BOTTOM: f64 = 360.0;
/// Colours that colour-blind readers can distinguish.
const COLOURS: [&str; 2] = ["#d55e00", "#0072b2"];
const INK: &str = "#24292f";
const DASHED: &str = r#" stroke-dasharray="5 4""#;

/// A logarithmic axis that maps the exponents `low` to `high` onto the coordinates `from` to `to`.
struct Axis {
    low: i32,
    high: i32,
    from: f64,
    to: f64,
}

impl Axis {
    fn around(values: impl Iterator<Item = f64> + Clone, from: f64, to: f64) -> Result<Axis, String> {
        let logs = values.map(|value| value.max(1.0).log10());
        let (low, high) = logs.clone().reduce(f64::min).zip(logs.reduce(f64::max)).ok_or("nothing to plot")?;
        Ok(Axis { low: low.floor() as i32, high: high.floor() as i32 + 1, from, to })
    }

    fn at(&self, value: f64) -> f64 {
        let share = (value.max(1.0).log10() - f64::from(self.low)) / f64::from(self.high - self.low);
        self.from + share * (self.to - self.from)
    }

    /// The coordinate and optional label of each grid line. Each of the `units` is 1,000 times the previous unit.
    fn grid(&self, units: [&str; 3]) -> Vec<(f64, Option<String>)> {
        let mut lines = Vec::new();
        for power in self.low..=self.high {
            let (value, unit) = (10f64.powi(power), (power / 3).min(2));
            lines.push((self.at(value), Some(format!("{}{}", 10f64.powi(power - 3 * unit), units[unit as usize]))));
            lines.extend([2.0, 5.0].iter().filter(|_| power < self.high).map(|times| (self.at(value * times), None)));
        }
        lines
    }
}

fn text(x: f64, y: f64, anchor: &str, more: &str, words: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\"{more}>{}</text>\n", escaped(words))
}

/// Titles contain file names and server names, which may have any character.
fn escaped(words: &str) -> String {
    words.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace(char::is_control, " ")
}

fn line(points: &[(f64, f64)], colour: &str, width: u8, more: &str) -> String {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let points = points.join(" ");
    format!("<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width}\"{more}/>\n")
}

fn dot((x, y): (f64, f64), colour: &str, held: bool) -> String {
    let fill = if held { colour } else { "#fff" };
    format!(
        "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3.5\" fill=\"{fill}\" stroke=\"{colour}\" stroke-width=\"1.5\"/>\n"
    )
}

/// Renders one or two curves. It has a white background, so that it stays readable on a dark page.
pub fn svg(title: &str, curves: &[Curve]) -> Result<String, String> {
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{HEIGHT}\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
         font-family=\"sans-serif\" font-size=\"13\" fill=\"{INK}\" role=\"img\">\n<title>{}</title>\n\
         <rect width=\"{WIDTH}\" height=\"{HEIGHT}\" rx=\"8\" fill=\"#fff\"/>\n",
        escaped(title)
    );
    svg += &text(WIDTH / 2.0, 28.0, "middle", r#" font-size="16" font-weight="bold""#, title);
    let turned = r#" transform="rotate(-90)""#;
    svg += &text(-(TOP + BOTTOM) / 2.0, 20.0, "middle", turned, "latency, from when a request was due");
    let has_kind = |kind: &usize| curves.iter().flat_map(|curve| &curve.points).any(|it| it.p50_us[*kind].is_some());
    let kinds = Vec::from_iter((0..2).filter(has_kind));
    if kinds.is_empty() {
        return Err("nothing to plot".into());
    }
    let stride = (RIGHT - LEFT + PANEL_GAP) / kinds.len() as f64;
    for (place, kind) in kinds.into_iter().enumerate() {
        let left = LEFT + place as f64 * stride;
        svg += &panel(kind, curves, left, left + stride - PANEL_GAP)?;
    }
    Ok(svg + &legend(curves) + "</svg>\n")
}

fn panel(kind: usize, curves: &[Curve], left: f64, right: f64) -> Result<String, String> {
    let points = curves.iter().flat_map(|curve| &curve.points);
    let load = Axis::around(points.clone().map(|point| point.rate), left, right)?;
    let time = Axis::around(points.flat_map(|point| [point.p50_us, point.p99_us]).flatten().flatten(), BOTTOM, TOP)?;
    let middle = (left + right) / 2.0;
    let mut svg = text(middle, TOP - 12.0, "middle", r#" font-weight="bold""#, ["reads", "writes"][kind]);
    svg += &text(middle, BOTTOM + 40.0, "middle", "", "load, requests a second");
    let grey = |label: &Option<String>| if label.is_some() { "#c4cad1" } else { "#eef0f3" };
    for (x, label) in load.grid(["", " k", " M"]) {
        svg += &line(&[(x, TOP), (x, BOTTOM)], grey(&label), 1, "");
        svg.extend(label.map(|label| text(x, BOTTOM + 20.0, "middle", "", &label)));
    }
    for (y, label) in time.grid([" µs", " ms", " s"]) {
        svg += &line(&[(left, y), (right, y)], grey(&label), 1, "");
        svg.extend(label.map(|label| text(left - 9.0, y + 4.0, "end", "", &label)));
    }
    for (curve, colour) in curves.iter().zip(COLOURS) {
        for is_median in [true, false] {
            let micros = |point: &Point| if is_median { point.p50_us[kind] } else { point.p99_us[kind] };
            let dots = curve.points.iter().filter_map(|it| Some(((load.at(it.rate), time.at(micros(it)?)), it.held)));
            let places = Vec::from_iter(dots.clone().map(|(place, _)| place));
            svg += &line(&places, colour, 2, if is_median { DASHED } else { "" });
            svg.extend(dots.map(|(place, held)| dot(place, colour, held)));
        }
    }
    Ok(svg)
}

fn legend(curves: &[Curve]) -> String {
    /// As many characters as fit left of the other entries.
    const NAME_CHARS_MAX: usize = 60;
    let y = HEIGHT - 42.0;
    let entry = |x: f64, y: f64, colour: &str, more: &str, words: &str| {
        line(&[(x, y), (x + 26.0, y)], colour, 2, more) + &text(x + 33.0, y + 4.0, "start", "", words)
    };
    let mut svg = String::new();
    for (row, (curve, colour)) in curves.iter().zip(COLOURS).enumerate() {
        let mut name = String::from_iter(curve.name.chars().take(NAME_CHARS_MAX));
        name.extend((name != curve.name).then_some('…'));
        svg += &entry(LEFT, y + 20.0 * row as f64, colour, "", &name);
    }
    svg + &entry(570.0, y, INK, "", "p99")
        + &entry(650.0, y, INK, DASHED, "p50")
        + &dot((740.0, y), INK, false)
        + &text(751.0, y + 4.0, "start", "", "the load was not held")
}

//! A line chart in a unit square, drawn on any of plotters' backends.
//!
//! plotters' own charts need a font library; these need no more than its backends.

use std::fmt::Write;
use std::fs;
use std::ops::Range;
use std::path::Path;

#[cfg(feature = "png")]
use plotters::backend::BitMapBackend;
use plotters::backend::SVGBackend;
use plotters_backend::text_anchor::{HPos, Pos, VPos};
use plotters_backend::{BackendColor, DrawingBackend, DrawingErrorKind};

use super::glyphs::{Label, width};

const WIDTH: i32 = 960;
const LEFT: i32 = 120;
/// The right edge of the plot, which leaves space for half of the last tick label.
const RIGHT: i32 = 900;
const TOP: i32 = 112;
const BOTTOM: i32 = 480;
/// The left and right margin of the titles and the footer.
const MARGIN: i32 = 24;
/// The height of a legend row.
const ROW: i32 = 20;
/// The width of a line's sample in the legend.
const KEY: i32 = 40;
/// The length of a dash with the gap after it.
const DASH: f64 = 10.0;
/// A PNG has 2 pixels for each unit of the chart, so that it stays sharp on a slide.
#[cfg(feature = "png")]
const SHARPNESS: i32 = 2;

const BLACK: BackendColor = colour(0x22, 0x22, 0x22);
const GREY: BackendColor = colour(0x66, 0x66, 0x66);
const GRID: BackendColor = colour(0xdd, 0xdd, 0xdd);
const WHITE: BackendColor = colour(0xff, 0xff, 0xff);
/// Line colours that stay distinct with colour blindness and in greyscale.
const LINES: [BackendColor; 5] = [
    colour(0x00, 0x5f, 0xaf),
    colour(0xd5, 0x5e, 0x00),
    colour(0x00, 0x9e, 0x73),
    colour(0xcc, 0x79, 0xa7),
    colour(0x55, 0x55, 0x55),
];

/// Each colour's replacement in an SVG whose viewer prefers a dark theme.
const DARK: [(BackendColor, &str); 7] = [
    (WHITE, "#0D1117"),
    (BLACK, "#E6EDF3"),
    (GREY, "#9DA7B3"),
    (GRID, "#30363D"),
    (LINES[0], "#58A6FF"),
    (LINES[1], "#FF8C42"),
    (LINES[4], "#AAAAAA"),
];

pub struct Chart {
    pub title: String,
    /// A subtitle of one or two lines that describes the workload.
    pub about: String,
    /// The footer: machine and date.
    pub origin: String,
    /// Panels side by side: the extent of each, from 0 to 1, and its title. Empty for a single one.
    pub panels: Vec<(Range<f64>, &'static str)>,
    pub x: Axis,
    pub y: Axis,
    pub series: Vec<Series>,
}

pub struct Axis {
    pub label: &'static str,
    /// Tick positions from 0 to 1, with their labels.
    pub ticks: Vec<(f64, String)>,
}

pub struct Series {
    /// The legend entry. Only a broker's first line has one.
    pub name: Option<String>,
    pub colour: usize,
    pub marker: Option<Marker>,
    /// Coordinates from 0 to 1 on both axes.
    pub points: Vec<(f64, f64)>,
}

/// The circle on each point of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    Filled,
    /// A hollow circle, on a dashed line.
    Hollow,
    /// No circle, on a dashed line.
    Dashed,
}

const fn colour(red: u8, green: u8, blue: u8) -> BackendColor {
    BackendColor {
        alpha: 1.0,
        rgb: (red, green, blue),
    }
}

impl Chart {
    /// Returns the chart as an `svg` element in light colours.
    pub fn svg(&self) -> Result<String, String> {
        let size = (WIDTH as u32, self.height() as u32);
        let mut svg = String::new();
        self.draw(Canvas(SVGBackend::with_string(&mut svg, size), 1))
            .map_err(|error| format!("drawing a chart: {error}"))?;
        Ok(svg)
    }

    pub fn write_svg(&self, file: &Path) -> Result<(), String> {
        let svg = self.svg()?;
        let svg = svg.replacen("</svg>", &format!("{}</svg>", dark_style()), 1);
        fs::write(file, svg).map_err(|error| format!("{}: {error}", file.display()))
    }

    #[cfg(feature = "png")]
    pub fn write_png(&self, file: &Path) -> Result<(), String> {
        let size = [WIDTH, self.height()].map(|it| (it * SHARPNESS) as u32);
        self.draw(Canvas(BitMapBackend::new(file, size.into()), SHARPNESS))
            .map_err(|error| format!("{}: {error}", file.display()))
    }

    fn height(&self) -> i32 {
        let rows = self.legend().last().map_or(0, |it| it.0.1 - BOTTOM);
        BOTTOM + rows.max(40) + 44
    }

    /// Lays out the legend entries, wrapping into rows.
    fn legend(&self) -> Vec<((i32, i32), &str, &Series)> {
        let mut at = (LEFT, BOTTOM + 62);
        let mut all = Vec::new();
        for series in &self.series {
            let Some(name) = &series.name else { continue };
            let needed = KEY + width(name, 14);
            if at.0 > LEFT && at.0 + needed > WIDTH - MARGIN {
                at = (LEFT, at.1 + ROW);
            }
            all.push((at, name.as_str(), series));
            at.0 += needed + 24;
        }
        all
    }

    fn draw<B: DrawingBackend>(
        &self,
        mut on: Canvas<B>,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        on.0.ensure_prepared()?;
        on.rectangle((0, 0), (WIDTH, self.height()), &WHITE)?;
        on.text(&self.title, 20, (MARGIN, 26), HPos::Left, BLACK)?;
        for (row, line) in (0..).zip(self.about.lines()) {
            on.text(line, 14, (MARGIN, 50 + row * ROW), HPos::Left, GREY)?;
        }
        self.draw_axes(&mut on)?;
        for series in &self.series {
            let points = series.points.iter().map(|it| (across(it.0), up(it.1)));
            let points: Vec<_> = points.collect();
            for pair in points.windows(2) {
                on.segment(pair[0], pair[1], series)?;
            }
            points.iter().try_for_each(|it| on.marker(*it, series))?;
        }
        for ((x, y), name, series) in self.legend() {
            on.segment((x, y), (x + 32, y), series)?;
            on.marker((x + 16, y), series)?;
            on.text(name, 14, (x + KEY, y), HPos::Left, BLACK)?;
        }
        let last = self.height() - 16;
        on.text(&self.origin, 12, (MARGIN, last), HPos::Left, GREY)?;
        on.0.present()
    }

    fn draw_axes<B: DrawingBackend>(
        &self,
        on: &mut Canvas<B>,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        for (at, mark) in &self.x.ticks {
            let x = across(*at);
            on.line((x, TOP), (x, BOTTOM), &GRID)?;
            on.text(mark, 13, (x, BOTTOM + 14), HPos::Center, BLACK)?;
        }
        for (at, mark) in &self.y.ticks {
            on.text(mark, 13, (LEFT - 8, up(*at)), HPos::Right, BLACK)?;
        }
        let whole = self.panels.is_empty().then_some((0.0..1.0, ""));
        for (extent, title) in self.panels.iter().chain(&whole) {
            let (left, right) = (across(extent.start), across(extent.end));
            for (at, _) in &self.y.ticks {
                on.line((left, up(*at)), (right, up(*at)), &GRID)?;
            }
            on.line((left, BOTTOM), (right, BOTTOM), &BLACK)?;
            on.line((left, TOP), (left, BOTTOM), &BLACK)?;
            on.text(
                title,
                16,
                ((left + right) / 2, TOP - 14),
                HPos::Center,
                BLACK,
            )?;
        }
        let middle = ((LEFT + RIGHT) / 2, BOTTOM + 36);
        on.text(self.x.label, 14, middle, HPos::Center, BLACK)?;
        on.text(self.y.label, 14, (LEFT, TOP - 14), HPos::Left, BLACK)
    }
}

fn dark_style() -> String {
    let mut style = "<style>@media (prefers-color-scheme: dark) {\n".to_owned();
    for (light, dark) in DARK {
        let (red, green, blue) = light.rgb;
        for key in ["fill", "stroke"] {
            let selector = format!("[{key}=\"#{red:02X}{green:02X}{blue:02X}\"]");
            let _ = writeln!(style, "{selector} {{ {key}: {dark} }}");
        }
    }
    style + "}</style>\n"
}

/// A backend, and its pixels for each unit of the chart.
struct Canvas<B>(B, i32);

impl<B: DrawingBackend> Canvas<B> {
    fn to_pixels(&self, (x, y): (i32, i32)) -> (i32, i32) {
        (x * self.1, y * self.1)
    }

    fn line(
        &mut self,
        from: (i32, i32),
        to: (i32, i32),
        colour: &BackendColor,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        let (from, to) = (self.to_pixels(from), self.to_pixels(to));
        // Draw one parallel line per pixel of a chart unit.
        let is_flat = (to.0 - from.0).abs() >= (to.1 - from.1).abs();
        for more in 0..self.1 {
            let beside = |(x, y): (i32, i32)| {
                if is_flat {
                    (x, y + more)
                } else {
                    (x + more, y)
                }
            };
            self.0.draw_line(beside(from), beside(to), colour)?;
        }
        Ok(())
    }

    /// Draws a part of a series' line, two units thick.
    fn segment(
        &mut self,
        from: (i32, i32),
        to: (i32, i32),
        series: &Series,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        let (dx, dy) = (f64::from(to.0 - from.0), f64::from(to.1 - from.1));
        let (dashes, drawn) = match series.marker {
            Some(Marker::Hollow | Marker::Dashed) => ((dx.hypot(dy) / DASH).ceil(), 0.6),
            Some(Marker::Filled) | None => (1.0, 1.0),
        };
        let beside = if dx.abs() >= dy.abs() { (0, 1) } else { (1, 0) };
        for dash in (0..dashes as i32).map(f64::from) {
            for (x, y) in [from, (from.0 + beside.0, from.1 + beside.1)] {
                let [start, end] = [dash / dashes, (dash + drawn) / dashes]
                    .map(|it| (x + (dx * it).round() as i32, y + (dy * it).round() as i32));
                self.line(start, end, &LINES[series.colour % LINES.len()])?;
            }
        }
        Ok(())
    }

    fn marker(
        &mut self,
        at: (i32, i32),
        series: &Series,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        let (at, unit) = (self.to_pixels(at), self.1 as u32);
        if matches!(series.marker, Some(Marker::Filled | Marker::Hollow)) {
            let colour = LINES[series.colour % LINES.len()];
            self.0.draw_circle(at, 4 * unit, &colour, true)?;
        }
        if series.marker == Some(Marker::Hollow) {
            self.0.draw_circle(at, 2 * unit, &WHITE, true)?;
        }
        Ok(())
    }

    fn rectangle(
        &mut self,
        from: (i32, i32),
        to: (i32, i32),
        colour: &BackendColor,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        let (from, to) = (self.to_pixels(from), self.to_pixels(to));
        self.0.draw_rect(from, to, colour, true)
    }

    /// Draws text, shrinking it if it would not fit.
    fn text(
        &mut self,
        text: &str,
        size: u32,
        at: (i32, i32),
        align: HPos,
        colour: BackendColor,
    ) -> Result<(), DrawingErrorKind<B::ErrorType>> {
        let label = Label {
            size: fitting(text, size, max_width(at.0, &align)) * self.1 as u32,
            colour,
            anchor: Pos::new(align, VPos::Center),
        };
        self.0.draw_text(text, &label, self.to_pixels(at))
    }
}

/// Returns the width available to text anchored at `x`.
fn max_width(x: i32, align: &HPos) -> i32 {
    match align {
        HPos::Left => WIDTH - MARGIN - x,
        HPos::Right => x,
        HPos::Center => 2 * x.min(WIDTH - x),
    }
}

fn fitting(text: &str, size: u32, max_width: i32) -> u32 {
    let sizes = (1..=size).rev();
    let mut fitting = sizes.filter(|size| width(text, *size) <= max_width);
    fitting.next().unwrap_or(1)
}

fn across(share: f64) -> i32 {
    LEFT + (share.clamp(0.0, 1.0) * f64::from(RIGHT - LEFT)) as i32
}

fn up(share: f64) -> i32 {
    BOTTOM - (share.clamp(0.0, 1.0) * f64::from(BOTTOM - TOP)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(names: &[&str]) -> Chart {
        let axis = || Axis {
            label: "of something",
            ticks: vec![(1.0, "99.9999%".to_owned())],
        };
        let series = names.iter().enumerate().map(|(colour, name)| Series {
            name: Some((*name).to_owned()),
            colour,
            marker: None,
            points: Vec::new(),
        });
        Chart {
            title: String::new(),
            about: String::new(),
            origin: String::new(),
            panels: Vec::new(),
            x: axis(),
            y: axis(),
            series: series.collect(),
        }
    }

    #[test]
    fn a_legend_that_is_too_long_for_a_row_takes_another_and_the_chart_grows() {
        let one = named(&["thalweg", "kafka"]);
        let long = "kafka-that-flushes-each-record-before-it-answers";
        let several = named(&[long; 4]);

        let rows = |chart: &Chart| chart.legend().iter().map(|it| it.0.1).collect::<Vec<_>>();
        assert_eq!(rows(&one)[0], rows(&one)[1]);
        assert!(rows(&several)[0] < rows(&several)[3]);
        assert!(several.height() > one.height());
        let ends = several.legend().into_iter();
        assert!(
            ends.map(|it| it.0.0 + KEY + width(it.1, 14))
                .all(|end| end <= WIDTH)
        );
    }

    #[test]
    fn text_shrinks_to_the_available_width() {
        let long =
            "a preset whose meaning takes more words than there are pixels, by far".repeat(3);

        let size = fitting(&long, 14, max_width(MARGIN, &HPos::Left));

        assert!(size < 14);
        assert!(width(&long, size) <= WIDTH - 2 * MARGIN);
        assert_eq!(fitting("99.9999%", 13, max_width(RIGHT, &HPos::Center)), 13);
    }
}

//! Chart text. Bitmaps use a bundled DejaVu Sans, so no system font is needed. SVGs use the
//! viewer's font, which is rarely wider, so the same layout fits.

use std::convert::Infallible;
use std::sync::LazyLock;

use ab_glyph::{Font, FontRef, PxScale, ScaleFont, point};
use plotters_backend::text_anchor::Pos;
use plotters_backend::{BackendColor, BackendCoord, BackendTextStyle, FontFamily};

static FONT: LazyLock<FontRef<'static>> = LazyLock::new(|| {
    FontRef::try_from_slice(dejavu::sans::regular()).expect("the crate holds a font")
});
/// The font's x-height as a fraction of its size. Text is centred by it, as in SVG.
const X_HEIGHT: f32 = 0.547;

/// A text style for both backends.
pub struct Label {
    /// The font size in pixels, as in SVG.
    pub size: u32,
    pub colour: BackendColor,
    pub anchor: Pos,
}

/// Returns the width of `text` in pixels.
pub fn width(text: &str, size: u32) -> i32 {
    let font = FONT.as_scaled(scale(size));
    let letters = text.chars().map(|it| font.h_advance(font.glyph_id(it)));
    letters.sum::<f32>().ceil() as i32
}

/// Converts an em size to `ab_glyph`'s scale, which spans ascent to descent.
fn scale(size: u32) -> PxScale {
    let square = FONT.units_per_em().unwrap_or(2_048.0);
    PxScale::from(size as f32 * FONT.height_unscaled() / square)
}

impl BackendTextStyle for Label {
    type FontError = Infallible;

    fn color(&self) -> BackendColor {
        self.colour
    }

    fn size(&self) -> f64 {
        // Compensate for the factor by which plotters divides.
        f64::from(self.size) * 1.24
    }

    fn anchor(&self) -> Pos {
        self.anchor
    }

    fn family(&self) -> FontFamily<'_> {
        FontFamily::SansSerif
    }

    fn layout_box(&self, text: &str) -> Result<((i32, i32), (i32, i32)), Infallible> {
        let height = (self.size as f32 * X_HEIGHT).round() as i32;
        Ok(((0, 0), (width(text, self.size), height)))
    }

    fn draw<E, DrawFunc: FnMut(i32, i32, BackendColor) -> Result<(), E>>(
        &self,
        text: &str,
        at: BackendCoord,
        mut draw: DrawFunc,
    ) -> Result<Result<(), E>, Infallible> {
        let font = FONT.as_scaled(scale(self.size));
        let baseline = at.1 as f32 + (self.size as f32 * X_HEIGHT).round();
        let mut left = at.0 as f32;
        let mut drawn = Ok(());
        for letter in text.chars() {
            let id = font.glyph_id(letter);
            let glyph = id.with_scale_and_position(font.scale(), point(left, baseline));
            left += font.h_advance(id);
            // A space has no outline.
            let Some(outline) = font.outline_glyph(glyph) else {
                continue;
            };
            let corner = outline.px_bounds().min;
            outline.draw(|x, y, covered| {
                let colour = BackendColor {
                    alpha: f64::from(covered.clamp(0.0, 1.0)),
                    ..self.colour
                };
                let place = (corner.x as i32 + x as i32, corner.y as i32 + y as i32);
                if drawn.is_ok() {
                    drawn = draw(place.0, place.1, colour);
                }
            });
        }
        Ok(drawn)
    }
}

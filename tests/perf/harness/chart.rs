//! Draws bar charts as SVG. The picture has its own background, so it is readable on any page.

const COLUMNS: usize = 3;
const MARGIN: usize = 16;
const TITLE_HEIGHT: usize = 44;
const LINE_HEIGHT: usize = 20;
const NAMES_WIDTH: usize = 116;
const PANEL_WIDTH: usize = 210;
const LONGEST_BAR: f64 = 150.0;

const STYLE: &str = "<style>
text { font: 13px sans-serif; fill: #1f2328 } .title { font-weight: bold }
.page { fill: #ffffff } .own { fill: #0969da } .other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .page { fill: #0d1117 } .own { fill: #58a6ff } .other { fill: #6e7681 }
}
</style>";

/// A group of bars with a scale of its own, which begins at zero.
pub(crate) struct Panel {
    pub(crate) title: String,
    /// A value for each side. The first is highlighted.
    pub(crate) values: Vec<f64>,
}

impl Panel {
    fn draw(&self, svg: &mut Vec<String>) {
        svg.push(format!(r#"<text class="title" y="12">{}</text>"#, self.title));
        let highest = self.values.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
        for (side, value) in self.values.iter().enumerate() {
            let class = if side == 0 { "own" } else { "other" };
            let y = (side + 1) * LINE_HEIGHT;
            let width = value / highest * LONGEST_BAR;
            svg.push(format!(r#"<rect class="{class}" y="{y}" width="{width:.1}" height="15"/>"#));
            svg.push(format!(r#"<text x="{width:.1}" y="{y}" dx="5" dy="12">{value:.2}</text>"#));
        }
    }
}

/// Returns a grid of panels, with the names of the sides before each row. Texts are not escaped.
pub(crate) fn draw(title: &str, names: &[&str], panels: &[Panel]) -> String {
    let row_height = (names.len() + 1) * LINE_HEIGHT + MARGIN;
    let width = NAMES_WIDTH + COLUMNS * PANEL_WIDTH;
    let height = TITLE_HEIGHT + panels.len().div_ceil(COLUMNS) * row_height;
    let size = format!(r#"width="{width}" height="{height}""#);
    let mut svg = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {width} {height}">"#
        ),
        format!("<title>{title}</title>\n{STYLE}"),
        format!(r#"<rect class="page" {size} rx="6"/>"#),
        format!(r#"<text class="title" x="{MARGIN}" y="26">{title}</text>"#),
    ];
    for (row, panels) in panels.chunks(COLUMNS).enumerate() {
        let top = TITLE_HEIGHT + row * row_height;
        for (side, name) in names.iter().enumerate() {
            let y = top + (side + 1) * LINE_HEIGHT;
            svg.push(format!(r#"<text x="{MARGIN}" y="{y}" dy="12">{name}</text>"#));
        }
        for (column, panel) in panels.iter().enumerate() {
            let left = NAMES_WIDTH + column * PANEL_WIDTH;
            svg.push(format!(r#"<g transform="translate({left} {top})">"#));
            panel.draw(&mut svg);
            svg.push("</g>".to_owned());
        }
    }
    svg.join("\n") + "\n</svg>\n"
}

//! Renders a parsed page of the manual as a man page of section 7.

use clap_mangen::roff::{Inline, Roff, bold, italic, roman};

use super::blocks::{Block, Span, Style, labelled, plain};

pub(super) const SOURCE: &str = concat!("ringkeeper ", env!("CARGO_PKG_VERSION"));

pub(super) fn render(topic: &str, blocks: &[Block]) -> String {
    let name = format!("ringkeeper-{topic}");
    let mut page = Roff::new();
    page.control("TH", [name.to_uppercase().as_str(), "7", " ", SOURCE]);
    // Turn off hyphenation and justification, which would mangle the long names of settings.
    page.control("nh", []).control("ad", ["l"]);
    for block in blocks {
        match block {
            Block::Heading(1, title) => {
                page.control("SH", ["NAME"]).text([roman(format!("{name} - {}", plain(title)))]);
                page.control("SH", ["DESCRIPTION"])
            }
            Block::Heading(level, title) => {
                page.control(if *level == 2 { "SH" } else { "SS" }, []).text([roman(plain(title))])
            }
            Block::Paragraph(line) => page.control("PP", []).text(inlines(line)),
            Block::Item(bullet, line) => page.control("IP", [bullet.as_str(), "3"]).text(inlines(line)),
            Block::Code(code) => {
                page.control("IP", []).control("nf", []);
                code.lines().fold(&mut page, |page, line| page.text([roman(line)])).control("fi", [])
            }
            Block::Table(rows) => rows[1..].iter().fold(&mut page, |page, row| {
                let cells: Vec<_> = labelled(&rows[0], row).iter().map(|cell| inlines(cell)).collect();
                page.control("TP", []).text(inlines(&row[0])).text(cells.join(&Inline::LineBreak))
            }),
        };
    }
    page.control("SH", ["SEE ALSO"]).text([roman("ringkeeper(1), ringkeeper-index(7)")]).render()
}

fn inlines(line: &[Span]) -> Vec<Inline> {
    let inline = |Span { style, text }: &Span| match style {
        Style::Plain => roman(text),
        Style::Strong => italic(text),
        Style::Code => bold(text),
        Style::Topic => roman(format!(" (ringkeeper-{text}(7))")),
    };
    line.iter().map(inline).collect()
}

//! Ranks the pages of the manual for a few words: BM25 over sections, in which names and headings weigh more.

use super::blocks::{Block, plain};
use super::{Page, pages};

const STOP_WORDS: &str = "a an and are can do does for how i in is it my of on the to what when why with";
/// A word in a heading or page name counts this many times.
const HEADING_WEIGHT: usize = 6;
const BM25_K1: f64 = 2.0;
const BM25_B: f64 = 0.5;

pub(super) struct Hit {
    pub topic: String,
    /// The heading of the best-matching section.
    pub heading: String,
}

struct Section {
    hit: Hit,
    terms: Vec<String>,
}

/// Lowercase words without their endings, so that "rotating" finds "rotation".
pub(super) fn terms(text: &str) -> Vec<String> {
    let stem = |word: &str| {
        let endings = ["ions", "ion", "ing", "ies", "ed", "es", "e", "s", "y"];
        let stem = endings.iter().find_map(|ending| word.strip_suffix(ending).filter(|stem| stem.len() > 2));
        stem.filter(|_| !word.ends_with("ss")).unwrap_or(word).to_owned()
    };
    text.to_lowercase().split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(stem).collect()
}

fn sections((name, blocks): &Page) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    for block in blocks {
        let text = match block {
            Block::Heading(level, line) => {
                let heading = plain(line);
                let names = if *level == 1 { format!("{name} {}", pages::keywords_of(name)) } else { String::new() };
                let text = format!("{names} {heading} ").repeat(HEADING_WEIGHT);
                // Each code is a topic of its own.
                let code = heading.split_once(": ").filter(|_| *name == "codes" && *level == 3);
                let (topic, heading) = code.unwrap_or((name, &heading));
                sections
                    .push(Section { hit: Hit { topic: topic.into(), heading: heading.into() }, terms: terms(name) });
                text
            }
            Block::Paragraph(line) | Block::Item(_, line) => plain(line),
            Block::Code(code) => code.clone(),
            Block::Table(rows) => rows.iter().flatten().map(|cell| plain(cell) + " ").collect(),
        };
        if let Some(section) = sections.last_mut() {
            section.terms.extend(terms(&text));
        }
    }
    sections
}

/// Best first, and each topic once.
pub(super) fn ranked(pages: &[Page], query: &str) -> Vec<Hit> {
    let sections: Vec<Section> = pages.iter().filter(|(name, _)| *name != "index").flat_map(sections).collect();
    let total = sections.len() as f64;
    let mean_length = sections.iter().map(|it| it.terms.len()).sum::<usize>() as f64 / total;
    let (mut scores, stop_words) = (vec![0.0; sections.len()], terms(STOP_WORDS));
    for term in terms(query).iter().filter(|term| !stop_words.contains(term)) {
        let counts = Vec::from_iter(sections.iter().map(|it| it.terms.iter().filter(|it| *it == term).count() as f64));
        let idf = (total / (counts.iter().filter(|count| **count > 0.0).count() as f64 + 0.5)).ln_1p();
        for ((score, count), section) in scores.iter_mut().zip(counts).zip(&sections) {
            let length = 1.0 - BM25_B + BM25_B * section.terms.len() as f64 / mean_length;
            // Topics that start with a capital letter are error codes and alerts. They are many and short, and would
            // crowd out the page that explains the subject.
            let weight = if section.hit.topic.starts_with(char::is_uppercase) { 0.7 } else { 1.0 };
            *score += weight * idf * count / (count + BM25_K1 * length);
        }
    }
    let mut found = Vec::from_iter(scores.into_iter().zip(sections).filter(|(score, _)| *score > 0.0));
    found.sort_by(|one, other| other.0.total_cmp(&one.0));
    let mut seen = std::collections::BTreeSet::new();
    found.into_iter().map(|(_, section)| section.hit).filter(|hit| seen.insert(hit.topic.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::blocks::parse;
    use super::*;

    #[test]
    fn headings_and_rare_words_rank_first() {
        let pages = [
            ("one", parse("# Servers\n\nA server rotates its logs.")),
            ("two", parse("# Keys\n\nOf a server.\n\n## Rotation\n\nOnce a year.")),
            ("three", parse("# Plants\n\nA fern beside a server.")),
        ];
        let found = |query| Vec::from_iter(ranked(&pages, query).into_iter().map(|hit| hit.heading));
        assert_eq!(found("how do I rotate"), ["Rotation", "Servers"]);
        assert_eq!(found("server ferns")[0], "Plants");
        assert!(found("a cactus").is_empty() && found("").is_empty());
    }
}

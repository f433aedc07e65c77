//! The answers to wchs, wchc and wchp, printed in slices (parity FL-34..FL-36).
//!
//! A report has sorted lists of paths. They are merged, so no slice needs more than the head of each.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt::Write;

use ringkeeper_state::mail::{Report, Service};
use ringkeeper_wire::base::SessionId;

use super::Word;

const FITS: &str = "a String takes everything";

/// A place in one of the lists. wchc prints list after list, so its heads have neither path nor session.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Head {
    path: Box<str>,
    session: SessionId,
    shard: usize,
    list: usize,
    at: usize,
}

#[derive(Debug)]
pub(crate) struct WatchText {
    word: Word,
    heads: BinaryHeap<Reverse<Head>>,
    last: Option<Head>,
    path_count: u64,
    text: String,
}

impl WatchText {
    /// `None` if the answer to this word is not made from watches.
    pub fn begin(word: Word, report: &Report) -> Option<WatchText> {
        let is_refused = report.is_too_long() || report.replica.service == Service::Nobody && word.needs_serving();
        if is_refused || !matches!(word, Word::Wchs | Word::Wchc | Word::Wchp) {
            return None;
        }
        let mut text = WatchText { word, heads: BinaryHeap::new(), last: None, path_count: 0, text: String::new() };
        for (shard, part) in report.shards.iter().enumerate() {
            let lists = if word == Word::Wchs { 1 } else { part.watches.len() };
            (0..lists).for_each(|list| text.push_head(report, shard, list, 0));
        }
        Some(text)
    }

    pub fn memory(&self) -> usize {
        self.text.len()
    }

    fn push_head(&mut self, report: &Report, shard: usize, list: usize, at: usize) {
        let part = &report.shards[shard];
        let (session, paths) = match self.word {
            Word::Wchs => (SessionId::NONE, &part.watched_paths),
            _ => (part.watches[list].0, &part.watches[list].1),
        };
        let Some(path) = paths.get(at) else { return };
        let (path, session) =
            if self.word == Word::Wchc { ("".into(), SessionId::NONE) } else { (path.clone(), session) };
        self.heads.push(Reverse(Head { path, session, shard, list, at }));
    }

    /// Prints `count` watches at most, and returns whether there are more.
    pub fn print(&mut self, report: &Report, count: usize) -> bool {
        for _ in 0..count {
            let Some(Reverse(head)) = self.heads.pop() else { break };
            let of_this_path = self.last.as_ref().filter(|last| last.path == head.path);
            self.path_count += u64::from(of_this_path.is_none());
            match (self.word, of_this_path) {
                (Word::Wchc, _) => {
                    let (session, paths) = &report.shards[head.shard].watches[head.list];
                    if head.at == 0 {
                        writeln!(self.text, "{session}").expect(FITS);
                    }
                    writeln!(self.text, "\t{}", paths[head.at]).expect(FITS);
                }
                (Word::Wchp, None) => writeln!(self.text, "{}\n\t{}", head.path, head.session).expect(FITS),
                (Word::Wchp, Some(last)) if last.session != head.session => {
                    writeln!(self.text, "\t{}", head.session).expect(FITS);
                }
                _ => {}
            }
            self.push_head(report, head.shard, head.list, head.at + 1);
            self.last = Some(head);
        }
        !self.heads.is_empty()
    }

    /// Prints the rest.
    pub fn finish(mut self, report: &Report) -> String {
        self.print(report, usize::MAX);
        if self.word != Word::Wchs {
            return self.text + "\n";
        }
        let connections: u64 = report.shards.iter().map(|shard| shard.watching_connections).sum();
        let pairs: u64 = report.shards.iter().map(|shard| shard.watch_pairs).sum();
        format!("{connections} connections watching {} paths\nTotal watches:{pairs}\n", self.path_count)
    }
}

//! The lists of servers of a member that cannot write beside its zoo.cfg. It keeps them in its data directory instead.
//!
//! The file stands in for the changes that a reconfiguration would have made to zoo.cfg. So it counts only while the
//! member lines of zoo.cfg stay as they were. If the operator or a command rewrites those, zoo.cfg counts again.
//!
//! The file has paragraphs: a head of three lines, the active list, and the pending list if there is one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkeeper_zab::{Lists, Member, View, Views};

use super::{properties, rewrite};

pub struct KeptLists {
    pub lists: Lists,
    /// The server's line in zoo.cfg has a wildcard for its host, so the server listens on all addresses.
    pub had_wildcard: bool,
}

/// `folder` is ringkeeper's directory in dataDir.
pub fn path(folder: &Path) -> PathBuf {
    folder.join("members")
}

/// The first line, which has the member lines of zoo.cfg.
fn replaced_lines(zoo_cfg: &[u8]) -> String {
    let settings = properties::parse(zoo_cfg).unwrap_or_default();
    let members = settings.iter().filter(|it| rewrite::names_members(&it.key));
    let mut lines = Vec::from_iter(members.map(|it| format!("{}={}", it.key, it.value.trim())));
    lines.sort_unstable();
    format!("replaces {}", lines.join(" ").escape_default())
}

impl KeptLists {
    pub fn to_text(&self, zoo_cfg: &[u8]) -> String {
        let head = format!("{}\n{}\nwildcard {}", replaced_lines(zoo_cfg), self.lists.own.to_text(), self.had_wildcard);
        self.lists.views.iter().fold(head, |text, view| format!("{text}\n\n{}", view.to_text())) + "\n"
    }

    /// `None` if the text stands in for other member lines than this zoo.cfg has.
    pub(super) fn parse(text: &str, zoo_cfg: &[u8]) -> Result<Option<KeptLists>, String> {
        let mut paragraphs = text.split("\n\n");
        let head = Vec::from_iter(paragraphs.next().unwrap_or_default().lines());
        let mut views = paragraphs.map(|text| View::parse(text).map(Arc::new));
        let ([replaces, own, wildcard], Some(active)) = (&head[..], views.next()) else {
            return Err("the file is incomplete".to_owned());
        };
        let lists =
            Lists { views: Views { active: active?, next: views.next().transpose()? }, own: Member::parse(own)? };
        let kept = KeptLists { lists, had_wildcard: *wildcard == "wildcard true" };
        Ok((*replaces == replaced_lines(zoo_cfg)).then_some(kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_count_until_the_member_lines_of_zoo_cfg_change() {
        let view = |text: &str| Arc::new(View::parse(text).unwrap());
        let views =
            Views { active: view("server.2=b:1:2\nversion=1a"), next: Some(view("server.3=c:1:2\nversion=1b")) };
        let lists = Lists { views, own: Member::parse("server.1=a:1:2;9").unwrap() };
        let text = KeptLists { lists: lists.clone(), had_wildcard: true }.to_text(b"server.1=a:1:2\nserver.2=b:1:2\n");
        let read = |zoo_cfg: &[u8]| KeptLists::parse(&text, zoo_cfg).unwrap().map(|it| (it.lists, it.had_wildcard));
        assert_eq!(read(b"# edited\r\nserver.2 = b:1:2\r\ntickTime=1\r\nserver.1=a:1:2"), Some((lists, true)));
        assert_eq!(read(b"server.1=a:1:2\n"), None);
        assert!(KeptLists::parse(&text[..text.find("\n\n").unwrap()], b"").is_err());
    }
}

//! The trust in a tree, as progress files and packets state it (`zab/quorum.md`, section 8.3).

/// How sure a member is that its tree is right. A greater value is more trust.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Trust {
    /// As `Unconfirmed`, and another server's digest has differed.
    Differing,
    /// The tree came as a snapshot, and has matched no digest of a confirmed tree since.
    Unconfirmed,
    #[default]
    Confirmed,
}

impl Trust {
    /// The form in files and packets.
    pub fn letter(self) -> u8 {
        b"duc"[self as usize]
    }

    pub fn of_letter(text: &[u8]) -> Option<Trust> {
        [Trust::Differing, Trust::Unconfirmed, Trust::Confirmed].into_iter().find(|trust| text == [trust.letter()])
    }
}

//! What a shard tells operators: four-letter words, metrics, and the data for the console.

pub(super) mod console;
pub(super) mod counters;
pub(super) mod evidence;
pub(super) mod lists;
pub(super) mod refusals;
pub(super) mod report;
pub(super) mod sampling;
pub(super) mod slow;
pub(super) mod word_replies;
pub(super) mod words;

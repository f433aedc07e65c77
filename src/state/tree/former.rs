//! Names of 0.1.0 that lead to today's items, so that its programs compile.

use super::{Node, Tree, TreeImage, ZnodeInfo};

impl Tree {
    pub fn foresee<'a>(&self, paths: impl Iterator<Item = &'a [u8]>) {
        self.prefetch(paths);
    }

    pub fn descendant_count(&self, node: &Node<'_>) -> usize {
        node.descendant_count()
    }

    pub fn picture(&self) -> TreeImage {
        self.image()
    }

    pub fn sight(&self, path: &str) -> Option<ZnodeInfo> {
        self.info(path)
    }
}

//! Names of 0.1.0 that lead to today's items, so that its programs compile.

use crate::{Host, Speech};

#[doc(hidden)]
impl Host {
    pub fn set_client_port(&mut self, port: u16) {
        self.set_port(Speech::Plain, port);
    }
}

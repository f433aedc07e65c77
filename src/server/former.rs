//! Former names of public methods, so that programs written for a release compile.

use crate::executor::sync::Bell;
use crate::{Host, IoBackend, TlsMode};

impl Bell {
    pub fn hear(&self) {
        self.clear();
    }
}

impl Host {
    pub fn set_client_port(&mut self, port: u16) {
        self.set_port(TlsMode::Plain, port);
    }
}

impl IoBackend {
    pub fn rehearse(wish: ringkeeper_config::EnginePreference) -> Result<Self, String> {
        Self::probe(wish)
    }
}

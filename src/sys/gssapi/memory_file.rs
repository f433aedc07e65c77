//! Files in memory, for a library that takes only paths.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::{DupFlags, dup3};

pub(super) struct MemoryFile(OwnedFd);

impl MemoryFile {
    pub(super) fn with(bytes: &[u8]) -> Result<MemoryFile, String> {
        let make = || {
            let mut file = File::from(memfd_create("kerberos", MemfdFlags::CLOEXEC)?);
            file.write_all(bytes).map(|()| MemoryFile(file.into()))
        };
        make().map_err(|error: io::Error| format!("cannot create a file in memory for Kerberos: {error}"))
    }

    /// Makes this file's path lead to the content of `other`, in one step.
    pub(super) fn replace_by(&mut self, other: &MemoryFile) -> Result<(), String> {
        dup3(&other.0, &mut self.0, DupFlags::CLOEXEC)
            .map_err(|error| format!("cannot replace a file in memory: {error}"))
    }

    /// The path is valid in this process, until `self` is dropped.
    pub(super) fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

//! The provided buffers of io_uring. The process lists free buffers in a circular array that it shares with the kernel.
//! The kernel takes a buffer from there for each receive.

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

/// The shared array. It must start at a page boundary, and pages have up to 64 KiB.
#[repr(C, align(65536))]
struct Entries([BufRingEntry; Buffers::COUNT as usize]);

/// A group of buffers. Each belongs either to the kernel, which fills it, or to the process, which reads it. Their
/// memory is never freed, because the kernel may use it until the ring's last request has ended. Each executor has one
/// group as long as the process lives.
pub struct Buffers {
    /// Shared with the kernel, which reads the entries and fills the bytes.
    entries: *mut BufRingEntry,
    bytes: *mut u8,
    /// How many entries the kernel has ever got. The entries before the last published tail belong to the kernel.
    tail: u16,
}

// SAFETY: both pointers are to memory that only this value and the kernel use, from whatever thread has the value.
unsafe impl Send for Buffers {}

impl Buffers {
    /// The number of the group. Each ring has only this one.
    pub const GROUP: u16 = 0;
    /// All buffers together fit into the processor's cache, and there are more than the kernel usually fills between
    /// two polls.
    pub const COUNT: u16 = 256;
    pub(crate) const BYTES: usize = 4096;

    /// Registers the group, and gives all buffers to the kernel.
    ///
    /// Errors: the kernel has no such groups (before Linux 5.19), or no memory for one.
    pub fn register(submitter: &Submitter<'_>) -> io::Result<Buffers> {
        // SAFETY: the entries are structs of integers, for which all zeros is a valid value.
        let entries = Box::leak(unsafe { Box::<Entries>::new_zeroed().assume_init() });
        let bytes = Box::leak(vec![0; usize::from(Self::COUNT) * Self::BYTES].into_boxed_slice());
        let entries = (&raw mut entries.0).cast::<BufRingEntry>();
        // SAFETY: the entries begin at a page, are as many as said, and stay allocated forever.
        unsafe { submitter.register_buf_ring_with_flags(entries as u64, Self::COUNT, Self::GROUP, 0)? };
        let mut buffers = Buffers { entries, bytes: bytes.as_mut_ptr(), tail: 0 };
        for number in 0..Self::COUNT {
            buffers.give(number);
        }
        buffers.publish();
        Ok(buffers)
    }

    /// The first `count` bytes of a buffer that the kernel has filled.
    pub fn filled(&self, number: u16, count: usize) -> &[u8] {
        assert!(number < Self::COUNT && count <= Self::BYTES, "the kernel fills what it was given");
        // SAFETY: within the allocation, which lives forever and was zeroed, so initialised. The kernel has handed the
        // buffer over and does not write to it until `give`, which takes `&mut self` and so ends this borrow.
        unsafe { std::slice::from_raw_parts(self.bytes.add(usize::from(number) * Self::BYTES), count) }
    }

    /// Gives a buffer back after its bytes were read. The kernel sees it after `publish`.
    pub fn give(&mut self, number: u16) {
        assert!(number < Self::COUNT);
        // SAFETY: both pointers stay within their allocations. The kernel reads only published entries. There are as
        // many entries as buffers, and this buffer is not listed, so the entry at `tail` is free.
        unsafe {
            let entry = &mut *self.entries.add(usize::from(self.tail % Self::COUNT));
            entry.set_addr(self.bytes.add(usize::from(number) * Self::BYTES) as u64);
            entry.set_len(Self::BYTES as u32);
            entry.set_bid(number);
        }
        self.tail = self.tail.wrapping_add(1);
    }

    pub fn publish(&mut self) {
        // SAFETY: the tail is an aligned u16 inside the first entry, which nobody accesses meanwhile: the kernel reads
        // it, and `give` writes the entry's other fields only.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.entries).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }
}

//! Safe wrappers for three Linux calls that no library offers safely. This is the only crate with
//! `unsafe` code.
//!
//! `vmsplice` sends large hits without a copy; no library knows how long their memory must stay
//! unchanged. `SO_RCVLOWAT` wakes the receiver of a chunk every 256 KiB instead of for every
//! packet, which on slow connections took nearly a third of a node's CPU time. `preadv2` reads from
//! the page cache without waiting; libraries need its buffer to be zeroed first.

use std::fmt;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};

use bytes::Bytes;
use memmap2::{Advice, Mmap, MmapMut};
use rustix::pipe::{IoSliceRaw, SpliceFlags, vmsplice};

/// The size of a huge page on most machines.
pub const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// Bytes in a dedicated memory mapping, which the kernel can send without a copy. Cheap to clone.
///
/// Invariant: the bytes cannot change, and their memory is not reused while the kernel is still
/// sending them. The mapping is read-only and holds nothing else. It is unmapped after the last
/// use, and the kernel keeps the pages for as long as it needs them.
#[derive(Clone)]
pub struct Pages(Bytes);

/// A memory mapping, and a guard that is dropped together with it.
struct Mapping<T> {
    memory: Mmap,
    _guard: T,
}

impl<T> AsRef<[u8]> for Mapping<T> {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pages").field(&self.0.len()).finish()
    }
}

impl Pages {
    /// Copies `pieces` into one mapping, which uses a huge page if they fill one. `guard` is dropped
    /// together with the last piece.
    ///
    /// # Errors
    /// When the system is out of memory.
    pub fn copy<T: Send + 'static>(pieces: &[Bytes], guard: T) -> io::Result<Vec<Self>> {
        let mut memory = MmapMut::map_anon(pieces.iter().map(Bytes::len).sum())?;
        // Sending also works without huge pages, only slower.
        let _ = memory.advise(Advice::HugePage);
        let mut ranges = Vec::with_capacity(pieces.len());
        let mut start = 0;
        for piece in pieces {
            let range = start..start + piece.len();
            memory[range.clone()].copy_from_slice(piece);
            start = range.end;
            ranges.push(range);
        }
        let all = Bytes::from_owner(Mapping { memory: memory.make_read_only()?, _guard: guard });
        Ok(ranges.into_iter().map(|range| Self(all.slice(range))).collect())
    }

    /// The bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Splices as much of `range` into a pipe as fits, without a copy, and returns the number of
    /// bytes.
    ///
    /// # Errors
    /// When the pipe is full or closed, or the system does not allow `vmsplice`.
    pub fn lend(&self, range: Range<usize>, pipe: impl AsFd) -> io::Result<usize> {
        let slices = [IoSliceRaw::from_slice(&self.0[range])];
        // SAFETY: the kernel only reads the bytes, and the invariant of `Pages` keeps them valid
        // for as long as it does.
        #[expect(unsafe_code, reason = "rustix cannot know how long the memory stays as it is")]
        let lent = unsafe { vmsplice(pipe, &slices, SpliceFlags::NONBLOCK) };
        Ok(lent?)
    }
}

/// Sets `SO_RCVLOWAT`: the socket becomes readable only when `bytes` are available or the stream
/// has ended.
///
/// # Errors
/// When `setsockopt` fails.
pub fn set_receive_mark(socket: impl AsFd, bytes: u32) -> io::Result<()> {
    let value = libc::c_int::try_from(bytes.max(1)).unwrap_or(libc::c_int::MAX);
    let length = size_of_val(&value) as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();
    let value = (&raw const value).cast();
    // SAFETY: the kernel reads `length` bytes at the address of `value`, which exists during the call.
    #[expect(unsafe_code, reason = "no library has this option")]
    let set =
        unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, value, length) };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Reads `length` bytes at `offset`; `None` unless all of them are in the page cache.
pub fn read_cached(file: impl AsFd, offset: u64, length: usize) -> Option<Vec<u8>> {
    let offset = libc::off_t::try_from(offset).ok()?;
    let mut bytes = Vec::<u8>::with_capacity(length);
    let target = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: length };
    let file = file.as_fd().as_raw_fd();
    // SAFETY: the kernel writes at most `length` bytes, for which the vector has capacity.
    #[expect(unsafe_code, reason = "rustix accepts only initialised memory for this call")]
    let count = unsafe { libc::preadv2(file, &raw const target, 1, offset, libc::RWF_NOWAIT) };
    if usize::try_from(count) != Ok(length) {
        return None;
    }
    // SAFETY: the kernel has written all `length` bytes.
    #[expect(unsafe_code, reason = "the vector cannot know that")]
    unsafe {
        bytes.set_len(length);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn pages_equal_their_parts_and_are_freed_together() {
        let guard = Arc::new(());
        let pieces = [Bytes::from(vec![1; 5000]), Bytes::from_static(b"second")];
        let mut pages = Pages::copy(&pieces, Arc::clone(&guard)).unwrap();
        assert!(pages.iter().zip(&pieces).all(|(pages, piece)| pages.bytes() == piece));
        pages.pop();
        assert_eq!(Arc::strong_count(&guard), 2);
        drop(pages);
        assert_eq!(Arc::strong_count(&guard), 1);
        assert_eq!(Pages::copy(&[], ()).unwrap().len(), 0);
    }

    #[test]
    fn spliced_bytes_arrive_intact_after_their_memory_was_unmapped() {
        let (mut read, write) = io::pipe().unwrap();
        let pages = Pages::copy(&[Bytes::from(vec![7; 20_000])], ()).unwrap().remove(0);
        assert_eq!(pages.lend(3..10_003, &write).unwrap(), 10_000);
        drop(pages);
        let others = Pages::copy(&[Bytes::from(vec![8; 20_000])], ()).unwrap();
        let mut received = vec![0; 10_000];
        read.read_exact(&mut received).unwrap();
        assert!(received.iter().all(|byte| *byte == 7) && others.len() == 1);
        drop(read);
        assert!(others[0].lend(0..1, &write).is_err());
    }

    #[test]
    fn a_short_read_returns_nothing() {
        let path = std::env::current_exe().unwrap();
        let file = std::fs::File::open(path).unwrap();
        assert_eq!(read_cached(&file, file.metadata().unwrap().len() - 1, 2), None);
    }

    #[test]
    fn socket_becomes_readable_at_the_low_water_mark() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut other, _) = listener.accept().unwrap();
        let is_ready = |wait_ms: i64| {
            let wait = Timespec { tv_sec: 0, tv_nsec: wait_ms * 1_000_000 };
            poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&wait)).unwrap() == 1
        };
        set_receive_mark(&socket, 1000).unwrap();
        other.write_all(&[1; 999]).unwrap();
        assert!(!is_ready(50));
        other.write_all(&[1]).unwrap();
        assert!(is_ready(900));
    }
}

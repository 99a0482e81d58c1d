//! PURE. A growing set of chunk numbers, with one bit each.

/// A set of chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Chunks {
    words: Vec<u64>,
    len: usize,
}

const WORD_BITS: u32 = u64::BITS;
/// Words that are considered for one request, from the first missing chunk on. Bounds the computation
/// and keeps disk accesses local.
const WINDOW_WORDS: usize = 16;

fn word_and_bit(chunk: u32) -> (usize, u64) {
    ((chunk / WORD_BITS) as usize, 1 << (chunk % WORD_BITS))
}

impl Chunks {
    /// Adds a chunk; false if it was in the set.
    pub(super) fn insert(&mut self, chunk: u32) -> bool {
        let (word, bit) = word_and_bit(chunk);
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        let new = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.len += usize::from(new);
        new
    }

    /// Removes a chunk; false if it was not in the set.
    pub(super) fn remove(&mut self, chunk: u32) -> bool {
        let (word, bit) = word_and_bit(chunk);
        let there = self.contains(chunk);
        if there {
            self.words[word] &= !bit;
            self.len -= 1;
        }
        there
    }

    /// The number of chunks in the set.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether the set contains the chunk.
    pub(super) fn contains(&self, chunk: u32) -> bool {
        let (word, bit) = word_and_bit(chunk);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Returns the part of the set that begins with the word of `chunk`.
    pub(super) fn window(&self, chunk: u32) -> ChunkWindow {
        let (first, _) = word_and_bit(chunk);
        let there = self.words.get(first..).unwrap_or_default();
        let padded = || std::array::from_fn(|at| there.get(at).copied().unwrap_or_default());
        let words = there.first_chunk().copied().unwrap_or_else(padded);
        ChunkWindow { first, words }
    }
}

/// A part of a set of chunks, of fixed size.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkWindow {
    /// The number of its first word in a whole set.
    first: usize,
    words: [u64; WINDOW_WORDS],
}

impl ChunkWindow {
    /// Removes the chunks of `set`.
    pub(super) fn remove(&mut self, set: &Chunks) {
        let there = self.words_of(set);
        self.words.iter_mut().zip(there).for_each(|(word, bits)| *word &= !bits);
    }

    /// Keeps only the chunks of `set`, and the chunk `also`.
    pub(super) fn keep(&mut self, set: &Chunks, also: u32) {
        let mut kept = set.window(self.first as u32 * WORD_BITS).words;
        let (at, bit) = word_and_bit(also);
        if let Some(word) = at.checked_sub(self.first).and_then(|at| kept.get_mut(at)) {
            *word |= bit;
        }
        self.words.iter_mut().zip(kept).for_each(|(word, bits)| *word &= bits);
    }

    /// Whether the window has no chunk.
    pub(super) fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// Whether a chunk of this window is in `set`.
    pub(super) fn overlaps(&self, set: &Chunks) -> bool {
        self.words
            .iter()
            .zip(self.words_of(set))
            .any(|(ours, theirs)| *ours != 0 && ours & theirs != 0)
    }

    fn words_of<'a>(&self, set: &'a Chunks) -> &'a [u64] {
        set.words.get(self.first..).unwrap_or_default()
    }

    /// Returns the chunks that are in this window and in `set`, lowest first.
    pub(super) fn common<'a>(&'a self, set: &'a Chunks) -> impl Iterator<Item = u32> + 'a {
        let words = (self.first as u32..).zip(self.words.iter().zip(self.words_of(set)));
        words.flat_map(|(at, (ours, theirs))| {
            let some = |bits: u64| (bits != 0).then_some(bits);
            let left =
                std::iter::successors(some(ours & theirs), move |bits| some(bits & (bits - 1)));
            left.map(move |bits| at * WORD_BITS + bits.trailing_zeros())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_can_be_inserted_and_removed() {
        let mut chunks = Chunks::default();
        assert!(chunks.insert(70) && !chunks.insert(70));
        assert!(chunks.contains(70) && !chunks.contains(6) && !chunks.contains(700));
        assert_eq!(chunks.len(), 1);
        assert!(chunks.remove(70) && !chunks.remove(70) && !chunks.remove(9_999));
    }

    #[test]
    fn a_window_has_the_chunks_near_its_beginning() {
        let set = |chunks: &[u32]| {
            let mut set = Chunks::default();
            chunks.iter().for_each(|chunk| assert!(set.insert(*chunk)));
            set
        };
        let all = set(&[3, 64, 65, 127, 500, 1_087, 1_088]);
        let listed = |window: ChunkWindow| window.common(&all).collect::<Vec<_>>();
        let mut window = all.window(70);
        assert_eq!(listed(window), [64, 65, 127, 500, 1_087]);
        window.remove(&set(&[127]));
        assert_eq!(listed(window), [64, 65, 500, 1_087]);
        window.keep(&set(&[3, 65, 127]), 500);
        assert_eq!(listed(window), [65, 500]);
        assert!(window.overlaps(&set(&[500])) && !window.overlaps(&set(&[3, 64, 1_088])));
        assert!(!window.is_empty() && all.window(9_999).is_empty());
    }
}

//! PURE. Sets of bytes as tables, for the checks that every hit runs on each byte of its head.

/// A set of bytes.
#[derive(Debug)]
pub struct ByteSet([bool; 256]);

impl ByteSet {
    /// The set of these bytes.
    pub const fn new(mut bytes: &[u8]) -> Self {
        let mut table = [false; 256];
        while let [first, rest @ ..] = bytes {
            (table[*first as usize], bytes) = (true, rest);
        }
        Self(table)
    }

    /// The same set with all bytes that are not graphic ASCII characters.
    #[must_use]
    pub const fn with_non_graphic(mut self) -> Self {
        let mut byte = 0;
        while byte < self.0.len() {
            self.0[byte] |= !(byte as u8).is_ascii_graphic();
            byte += 1;
        }
        self
    }

    /// Whether the set has this byte.
    pub fn has(&self, byte: u8) -> bool {
        self.0[usize::from(byte)]
    }

    /// Whether the set has one of these bytes. It does not branch per byte.
    pub fn has_any(&self, bytes: &[u8]) -> bool {
        bytes.iter().fold(false, |found, byte| found | self.has(*byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_exactly_its_bytes() {
        let listed = ByteSet::new(b"%a");
        let unusual = ByteSet::new(b"%a").with_non_graphic();
        for byte in 0..=u8::MAX {
            let is_listed = b"%a".contains(&byte);
            assert_eq!(listed.has(byte), is_listed, "{byte}");
            assert_eq!(listed.has_any(&[b'x', byte, b'y']), is_listed, "{byte}");
            assert_eq!(unusual.has(byte), is_listed || !(0x21..0x7f).contains(&byte), "{byte}");
        }
        assert!(!unusual.has_any(b""));
    }
}

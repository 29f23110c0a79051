//! Reads the bytes of the fuzzer as a sequence of choices.

/// Returns the bytes in order, and zeros after the end.
#[derive(Debug, Clone, Copy)]
pub struct FuzzInput<'a>(pub &'a [u8]);

impl<'a> FuzzInput<'a> {
    /// Whether all bytes are used.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The next byte.
    pub fn next_u8(&mut self) -> u8 {
        let Some((&first, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        first
    }

    /// The next two bytes as a number.
    pub fn next_u16(&mut self) -> u16 {
        u16::from_be_bytes([self.next_u8(), self.next_u8()])
    }

    /// A number below `end`, made from the next four bytes. `end` must not be zero.
    pub fn next_below(&mut self, end: usize) -> usize {
        let bytes = [
            self.next_u8(),
            self.next_u8(),
            self.next_u8(),
            self.next_u8(),
        ];
        u32::from_be_bytes(bytes) as usize % end
    }

    /// The next `length` bytes, or fewer at the end.
    pub fn next_bytes(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

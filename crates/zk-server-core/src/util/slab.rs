//! The crate `slab` with keys of 32 bits. Each watch stores such keys, so their size matters.

/// Values in numbered slots. A slot can be reused as soon as its value is removed.
#[derive(Debug)]
pub(crate) struct Slab<T>(::slab::Slab<T>);

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Slab<T> {
    pub(crate) const fn new() -> Self {
        Self(::slab::Slab::new())
    }

    pub(crate) fn insert(&mut self, value: T) -> u32 {
        u32::try_from(self.0.insert(value)).expect("connections and sessions are far below 2³²")
    }

    pub(crate) fn try_get(&self, slot: u32) -> Option<&T> {
        self.0.get(slot as usize)
    }

    pub(crate) fn try_get_mut(&mut self, slot: u32) -> Option<&mut T> {
        self.0.get_mut(slot as usize)
    }

    /// The values from a slot on, each with its slot. Earlier slots cost no time.
    pub(crate) fn iter_from(&self, slot: u32) -> impl Iterator<Item = (u32, &T)> {
        let end = u32::try_from(self.0.capacity()).unwrap_or(u32::MAX);
        (slot..end).filter_map(|slot| Some((slot, self.try_get(slot)?)))
    }

    /// The value in a slot.
    ///
    /// # Panics
    /// If the slot is empty. Every holder of a slot number must forget it when the value is
    /// removed.
    pub(crate) fn get(&self, slot: u32) -> &T {
        self.try_get(slot).expect(EMPTY_SLOT_MESSAGE)
    }

    /// The value in a slot, to be changed. Panics like [`get`](Self::get).
    pub(crate) fn get_mut(&mut self, slot: u32) -> &mut T {
        self.try_get_mut(slot).expect(EMPTY_SLOT_MESSAGE)
    }

    /// Removes and returns the value in a slot. Panics like [`get`](Self::get).
    pub(crate) fn remove(&mut self, slot: u32) -> T {
        self.0.try_remove(slot as usize).expect(EMPTY_SLOT_MESSAGE)
    }
}

const EMPTY_SLOT_MESSAGE: &str = "the number of an empty slot was kept";

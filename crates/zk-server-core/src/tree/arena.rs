//! Numbered slots in pages. A clone of the pages is a view that never changes. After that, the
//! first write to each page copies it. This module does not know the content of the slots.

use alloc::vec::Vec;

use triomphe::Arc;

/// The number that stands for no slot.
pub(super) const NO_SLOT: u32 = u32::MAX;

/// Number of pages in one group. The first write to a group after a view was taken copies this
/// many pointers.
const PAGES_PER_GROUP: usize = 128;

type Page<T, const PAGE: usize> = [Option<T>; PAGE];
type PageGroup<T, const PAGE: usize> = [Option<Arc<Page<T, PAGE>>>; PAGES_PER_GROUP];

/// The slots, with `PAGE` slots in each page. A clone is a view of the current content. It costs
/// one pointer for each `PAGE * PAGES_PER_GROUP` slots, and shares every page until the original
/// writes to it.
#[derive(Debug, Clone)]
pub(super) struct Pages<T, const PAGE: usize> {
    groups: Vec<Arc<PageGroup<T, PAGE>>>,
}

/// The slots, and the list of free ones.
#[derive(Debug)]
pub(super) struct Arena<T, const PAGE: usize> {
    pages: Pages<T, PAGE>,
    /// All slots below this number have been used at least once.
    id_limit: u32,
    free_ids: Vec<u32>,
}

impl<T, const PAGE: usize> Pages<T, PAGE> {
    /// The content of the slot.
    ///
    /// # Panics
    /// If the slot is free. The caller then uses the number of a removed value.
    pub(super) fn get(&self, id: u32) -> &T {
        self.slot(id).expect("the slot is in use")
    }

    /// All slots in use with numbers below `end`, in order.
    pub(super) fn iter(&self, end: u32) -> impl Iterator<Item = (u32, &T)> {
        (0..end).filter_map(|id| Some((id, self.slot(id)?)))
    }

    fn slot(&self, id: u32) -> Option<&T> {
        let (group, page, slot) = slot_position::<PAGE>(id);
        let page = self.groups.get(group)?.get(page)?.as_ref()?;
        page.get(slot)?.as_ref()
    }
}

impl<T: Clone, const PAGE: usize> Pages<T, PAGE> {
    #[inline]
    fn slot_mut(&mut self, id: u32) -> &mut Option<T> {
        let (group, page, slot) = slot_position::<PAGE>(id);
        self.groups
            .get_mut(group)
            .and_then(|group| unshare(group).get_mut(page)?.as_mut())
            .and_then(|page| unshare(page).get_mut(slot))
            .expect("the id is of this arena")
    }
}

impl<T: Clone, const PAGE: usize> Arena<T, PAGE> {
    pub(super) const fn new() -> Self {
        Self {
            pages: Pages { groups: Vec::new() },
            id_limit: 0,
            free_ids: Vec::new(),
        }
    }

    /// The slots, to read them or to clone them as a view.
    pub(super) const fn pages(&self) -> &Pages<T, PAGE> {
        &self.pages
    }

    /// The highest number ever used, plus one.
    pub(super) const fn id_limit(&self) -> u32 {
        self.id_limit
    }

    /// Number of slots in use.
    pub(super) fn len(&self) -> usize {
        self.id_limit as usize - self.free_ids.len()
    }

    /// The content of the slot.
    ///
    /// # Panics
    /// If the slot is free.
    pub(super) fn get(&self, id: u32) -> &T {
        self.pages.get(id)
    }

    /// The content of the slot, to be changed. Views keep the old content.
    ///
    /// # Panics
    /// If the slot is free.
    pub(super) fn get_mut(&mut self, id: u32) -> &mut T {
        self.pages
            .slot_mut(id)
            .as_mut()
            .expect("the slot is in use")
    }

    /// Puts a value into a slot, and returns its number. Free slots are reused first.
    ///
    /// # Panics
    /// If all 2³² − 1 slots are in use.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        self.insert_with(|_| value)
    }

    /// Like [`insert`](Self::insert), for a value that contains its own number.
    pub(super) fn insert_with(&mut self, value: impl FnOnce(u32) -> T) -> u32 {
        let id = self.free_ids.pop().unwrap_or_else(|| self.add_slot());
        let slot = self.pages.slot_mut(id);
        assert!(slot.is_none(), "free slot {id} is not empty");
        *slot = Some(value(id));
        id
    }

    /// Removes and returns the value, and frees the slot.
    ///
    /// # Panics
    /// If the slot is already free.
    pub(super) fn remove(&mut self, id: u32) -> T {
        let value = self.pages.slot_mut(id).take();
        self.free_ids.push(id);
        value.expect("the slot is in use")
    }

    /// Bytes of the pages, including their reference counts.
    #[cfg(test)]
    pub(super) fn allocated_bytes(&self) -> usize {
        let page = size_of::<Page<T, PAGE>>() + 2 * size_of::<usize>();
        (self.id_limit as usize).div_ceil(PAGE) * page
    }

    fn add_slot(&mut self) -> u32 {
        let id = self.id_limit;
        assert!(id < NO_SLOT, "all {NO_SLOT} slots are in use");
        self.id_limit += 1;
        let (group, page, slot) = slot_position::<PAGE>(id);
        if slot == 0 {
            self.add_page(group, page);
        }
        id
    }

    #[cold]
    fn add_page(&mut self, group: usize, page: usize) {
        let groups = &mut self.pages.groups;
        if page == 0 {
            groups.push(Arc::new([const { None }; PAGES_PER_GROUP]));
        }
        let group = groups.get_mut(group).map(unshare);
        let page = group.and_then(|group| group.get_mut(page));
        *page.expect("groups are added in order") = Some(Arc::new([const { None }; PAGE]));
    }
}

/// Like [`Arc::make_mut`], which is too long to be inlined for a whole page.
#[inline]
fn unshare<T: Clone>(shared: &mut Arc<T>) -> &mut T {
    #[cold]
    #[inline(never)]
    fn copy<T: Clone>(shared: &mut Arc<T>) {
        Arc::make_mut(shared);
    }
    if !shared.is_unique() {
        copy(shared);
    }
    Arc::get_mut(shared).expect("the copy is not shared")
}

const fn slot_position<const PAGE: usize>(id: u32) -> (usize, usize, usize) {
    let (page, slot) = (id as usize / PAGE, id as usize % PAGE);
    (page / PAGES_PER_GROUP, page % PAGES_PER_GROUP, slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    type SmallArena = Arena<u32, 3>;

    #[test]
    fn a_view_keeps_its_content_while_slots_are_changed_removed_and_added() {
        let mut arena = SmallArena::new();
        let ids: Vec<u32> = (0..1_000).map(|value| arena.insert(value)).collect();
        let (picture, end) = (arena.pages().clone(), arena.id_limit());
        for &id in &ids {
            if id % 3 == 0 {
                arena.remove(id);
            } else {
                *arena.get_mut(id) += 5_000;
            }
        }
        for value in 0..2_000 {
            arena.insert(9_000 + value);
        }
        let shown: Vec<u32> = picture.iter(end).map(|(_, &value)| value).collect();
        assert_eq!(shown, (0..1_000).collect::<Vec<_>>());
    }

    #[test]
    fn free_slots_are_reused_before_the_arena_grows() {
        let mut arena = SmallArena::new();
        let ids: Vec<u32> = (0..10).map(|value| arena.insert(value)).collect();
        arena.remove(ids[4]);
        arena.remove(ids[7]);
        assert_eq!(arena.len(), 8);
        let again = [arena.insert(1), arena.insert(2)];
        assert_eq!(again, [ids[7], ids[4]]);
        assert_eq!((arena.len(), arena.id_limit()), (10, 10));
    }

    #[test]
    fn a_write_without_a_view_copies_no_page() {
        let mut arena = SmallArena::new();
        let id = arena.insert(1);
        let before: *const u32 = arena.get(id);
        *arena.get_mut(id) = 2;
        assert_eq!(before, core::ptr::from_ref(arena.get(id)));
    }

    #[test]
    #[should_panic(expected = "the slot is in use")]
    fn reading_a_removed_value_panics() {
        let mut arena = SmallArena::new();
        let id = arena.insert(1);
        arena.remove(id);
        arena.get(id);
    }
}

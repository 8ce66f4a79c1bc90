//! Sorts lists that have about one item for each node.
//!
//! Each use of the standard library's sorts compiles to about 8 kB. For up to twenty items those are insertion sorts
//! too, so this one is as fast, at a small part of the size and build time.

/// A stable sort in quadratic time. **Do not use it for lists that grow with locks, callers or clients.**
pub(crate) trait SortFew<T> {
    fn sort_few_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);

    fn sort_few(&mut self)
    where
        T: Copy + Ord,
    {
        self.sort_few_by_key(|item| *item);
    }
}

impl<T> SortFew<T> for [T] {
    fn sort_few_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        for mut index in 1..self.len() {
            while index > 0 && key(&self[index]) < key(&self[index - 1]) {
                self.swap(index, index - 1);
                index -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn order_is_that_of_a_stable_sort(items: Vec<u8>) {
            let (mut ours, mut expected) = (items.clone(), items);
            ours.sort_few_by_key(|item| item % 8);
            expected.sort_by_key(|item| item % 8);
            assert_eq!(ours, expected);
        }
    }
}

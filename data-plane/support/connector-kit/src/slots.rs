//! Lets a parser write each value directly to its final location.
//!
//! A [`Value`] that is returned and then pushed is first written to the stack word by word, and then copied with wider
//! loads. The processor cannot forward those stores to the loads, and the stall takes longer than parsing a number.
//! Instruction counts do not show this cost.

use towpath_connect::Value;

/// Returns `count` null values, to be set with [`fill`].
#[inline]
pub fn nulls(count: usize) -> Vec<Value> {
    (0..count).map(|_| Value::Null).collect()
}

/// Sets a slot that is still null. Unlike an assignment, this does not call the destructor of the old value.
#[inline]
pub fn fill(slot: &mut Value, value: Value) {
    debug_assert!(slot.is_null(), "a slot is filled only once");
    std::mem::forget(std::mem::replace(slot, value));
}

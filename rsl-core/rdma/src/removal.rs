//! Keeps the removal of a network card from causing a panic when its RDMA objects are dropped.

use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use sideway::ibverbs::device_context::DeviceContext;

use crate::device::Port;

/// Wraps an object of the crate `sideway`, whose `Drop` panics if the kernel reports an error. After the
/// device is removed, the kernel has already destroyed the object and fails every call. The wrapper then
/// leaks the object's memory, less than a page, instead of dropping it.
#[derive(Debug)]
pub(crate) struct OnDevice<T> {
    /// `None` only while it is dropped.
    object: Option<T>,
    context: Arc<DeviceContext>,
    port: u8,
    abandon: fn(T),
}

impl<T> OnDevice<T> {
    /// `abandon` gets the object if the device is gone, and must not drop it.
    pub(crate) fn new(object: T, port: &Port, abandon: fn(T)) -> OnDevice<T> {
        OnDevice { object: Some(object), context: Arc::clone(&port.context), port: port.number, abandon }
    }
}

impl<T> Deref for OnDevice<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.object.as_ref().expect("it is not dropped yet")
    }
}

impl<T> DerefMut for OnDevice<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.object.as_mut().expect("it is not dropped yet")
    }
}

impl<T> Drop for OnDevice<T> {
    fn drop(&mut self) {
        let Some(object) = self.object.take() else { return };
        if self.context.query_port(self.port).is_ok() {
            // The device can disappear between the question and the call.
            let _ = catch_unwind(AssertUnwindSafe(|| drop(object)));
        } else {
            (self.abandon)(object);
        }
    }
}

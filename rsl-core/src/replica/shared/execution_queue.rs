//! Lets the execution thread and the callback thread wait for work from the node's `ExecutionOrder`, and
//! wakes them.

use std::sync::Arc;

use crate::node::{Due, ExecutionOrder, NodeState, Notification};
use crate::threads::Signal;

#[derive(Debug)]
pub(crate) struct ExecutionQueue {
    state: Arc<NodeState>,
    /// Wakes the execution thread.
    pub(crate) changed: Signal,
    /// Wakes the callback thread when notifications are due.
    pub(crate) notifications_due: Signal,
}

impl ExecutionQueue {
    pub(crate) fn new(state: &Arc<NodeState>) -> ExecutionQueue {
        ExecutionQueue {
            state: Arc::clone(state),
            changed: Signal::default(),
            notifications_due: Signal::default(),
        }
    }

    /// Changes the `ExecutionOrder`, and wakes the execution thread.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut ExecutionOrder, &NodeState) -> T) -> T {
        let result = change(&mut self.state.order.lock(), &self.state);
        self.changed.notify_one();
        result
    }

    /// For the callback thread: waits until notifications are due, and passes them to `deliver`, up to number
    /// `last`. On a shared worker thread, it returns false instead of waiting.
    pub(crate) fn deliver(&self, last: u64, mut deliver: impl FnMut(Vec<Notification>)) -> bool {
        let mut order = self.state.order.lock();
        while !order.is_delivered(last) {
            if let Some((notifications, reached)) = order.take_due() {
                drop(order);
                deliver(notifications);
                self.change(|order, _| order.delivered(reached));
                order = self.state.order.lock();
            } else if !self.notifications_due.wait(&mut order) {
                return false;
            }
        }
        true
    }

    /// Records that the execution thread has ended.
    pub(crate) fn ended(&self) {
        self.state.order.lock().ended();
        self.notifications_due.notify_one();
    }

    /// Blocks until there is work to execute. On a shared worker, which must not block, this returns
    /// [`Due::Nothing`] instead.
    pub(crate) fn next(&self) -> Due {
        let mut order = self.state.order.lock();
        loop {
            match order.next(&self.state) {
                Due::Nothing if self.changed.wait(&mut order) => {}
                due => return due,
            }
        }
    }
}

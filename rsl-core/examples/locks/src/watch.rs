//! Tells a client who has a lock, whenever that changes.

use rsl_core::replicated::{ReadError, Replicated, Subscription};

use crate::state::{Holder, Locks};

pub struct Watcher {
    member: Replicated<Locks>,
    name: String,
    updates: Subscription<Locks, fn(&Locks)>,
    /// Whether the state has been read since the last update. A failed read is thereby repeated.
    is_current: bool,
    /// The last result of `next`.
    told: Option<Option<Holder>>,
}

impl Watcher {
    pub fn new(member: &Replicated<Locks>, name: &str) -> Watcher {
        let updates = member.subscribe(None, (|_| ()) as fn(&Locks));
        Watcher { member: member.clone(), name: name.to_owned(), updates, is_current: true, told: None }
    }

    /// Returns the present holder, and at each further call waits for another. `None` means that the lock is
    /// free. A holder that has come and gone between two reads is left out. After an error, the holder is
    /// told again, even if it is the same.
    pub async fn next(&mut self) -> Result<Option<Holder>, ReadError> {
        let holder = self.next_change().await;
        if holder.is_err() {
            self.told = None;
            self.is_current = false;
        }
        holder
    }

    async fn next_change(&mut self) -> Result<Option<Holder>, ReadError> {
        loop {
            // An expiry is no command, so only the state shows it. Any update may have advanced the time.
            if self.is_current {
                self.updates.next().await?;
                self.is_current = false;
            }
            let holder = self.member.read(|locks| locks.holder(&self.name)).await?;
            self.is_current = true;
            if self.told.as_ref() != Some(&holder) {
                self.told = Some(holder.clone());
                return Ok(holder);
            }
        }
    }
}

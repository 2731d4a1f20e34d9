//! Builds the pages that may wait for busy replicas, so that they delay no other connection of the server.
//!
//! The thread starts with the server, because a monitor must get its answer when the process can create no
//! further thread.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{Builder, JoinHandle};

use tokio::sync::oneshot;

/// The most requests that wait for the thread. Only a page that hangs lets so many gather.
const MAX_WAITING: usize = 1024;

type Reply<Page> = oneshot::Sender<Result<Page, String>>;

/// A handle for ordering pages. The thread ends when the last handle is dropped.
pub(super) struct PageThread<Kind, Page>(SyncSender<(Kind, Reply<Page>)>);

impl<Kind: Ord + Send + 'static, Page: Clone + Send + 'static> PageThread<Kind, Page> {
    pub(super) fn start(build: impl Fn(Kind) -> Page + Send + 'static) -> io::Result<(Self, JoinHandle<()>)> {
        let (sender, requests) = mpsc::sync_channel(MAX_WAITING);
        let thread = Builder::new().name("rsl pages".to_owned()).spawn(move || serve(&requests, build))?;
        Ok((PageThread(sender), thread))
    }

    /// Returns a page whose building began after this call, or the reason why there is none.
    pub(super) async fn page(&self, kind: Kind) -> Result<Page, String> {
        let (reply, page) = oneshot::channel();
        self.0.try_send((kind, reply)).map_err(|_| "an earlier page hangs, perhaps on a disk".to_owned())?;
        page.await.map_err(|error| error.to_string())?
    }
}

/// Builds each kind of page once for all requests that wait, so that many requests take no longer than one.
/// The lowest kind comes first.
fn serve<Kind: Ord, Page: Clone>(requests: &Receiver<(Kind, Reply<Page>)>, build: impl Fn(Kind) -> Page) {
    while let Ok(first) = requests.recv() {
        let mut waiting: BTreeMap<Kind, Vec<Reply<Page>>> = BTreeMap::new();
        for (kind, reply) in std::iter::once(first).chain(requests.try_iter().take(MAX_WAITING)) {
            if !reply.is_closed() {
                waiting.entry(kind).or_default().push(reply);
            }
        }
        for (kind, replies) in waiting {
            // The panic hook has reported the cause.
            let page = catch_unwind(AssertUnwindSafe(|| build(kind)))
                .map_err(|_| "the page has panicked".to_owned());
            for reply in replies {
                // The client may have hung up.
                drop(reply.send(page.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_requests_share_a_page_and_the_lowest_kind_comes_first() {
        let (sender, requests) = mpsc::sync_channel(MAX_WAITING);
        let order = |kind: &'static str| {
            let (reply, page) = oneshot::channel();
            sender.send((kind, reply)).unwrap();
            page
        };
        let pages = ["b", "a", "b"].map(order);
        drop(order("abandoned"));
        drop(sender);

        let built = std::cell::Cell::new(0);
        serve(&requests, |kind| (kind, built.replace(built.get() + 1)));
        assert_eq!(pages.map(|mut page| page.try_recv().unwrap().unwrap()), [("b", 1), ("a", 0), ("b", 1)]);
        assert_eq!(built.get(), 2);
    }
}

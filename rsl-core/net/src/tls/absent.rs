//! Stubs that replace TLS in a build without the feature `tls`. In such a build, no setting can enable TLS.

use std::io::{self, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use crate::types::MemberId;

/// A placeholder for the TLS settings in a build without TLS. All connections are unencrypted.
#[derive(Clone, Debug, Default)]
pub struct Tls(Arc<Mode>);

#[derive(Debug, Default)]
pub(crate) enum Mode {
    #[default]
    Plain,
}

#[rustfmt::skip]
#[expect(missing_docs, reason = "the type with TLS describes them")]
impl Tls {
    pub fn plain() -> Tls { Tls::default() }
    pub fn process() -> Tls { Tls::default() }
    pub const fn is_enabled(&self) -> bool { false }
    pub const fn has_secret(&self) -> bool { false }
    pub const fn secret_fingerprints(&self) -> Vec<u32> { Vec::new() }
    pub const fn is_refusing(&self) -> bool { false }
    pub const fn certificate_expires(&self) -> Option<SystemTime> { None }
    pub const fn is_flawed(&self) -> bool { false }
    pub const fn exposure(&self) -> Option<String> { None }
    pub fn register(&self, member: MemberId) -> Arc<MemberId> { Arc::new(member) }
    pub const fn checks_members(&self) -> bool { false }
    pub(crate) const fn names_administrator(&self) -> bool { false }
    pub(crate) const fn ends_refused(&self) -> bool { false }
    pub(crate) const fn has_mode(&self, _: &Arc<Mode>) -> bool { true }
    pub(crate) fn mode(&self) -> Arc<Mode> { Arc::clone(&self.0) }
}

pub(crate) fn write_new_secret(_: &std::path::Path) -> io::Result<()> {
    Err(io::Error::other("this system needs a secret, but the library was built without TLS"))
}

/// This type has no values, because a build without TLS has no sessions.
#[derive(Debug)]
pub(crate) enum Session {}

#[rustfmt::skip]
impl Session {
    pub(crate) const fn client(_: &Tls, _: SocketAddr) -> io::Result<Option<Session>> { Ok(None) }
    pub(crate) const fn server(_: &Tls) -> io::Result<Option<Session>> { Ok(None) }
    pub(crate) const fn names(&self, _: MemberId) -> bool { match *self {} }
    pub(crate) const fn names_administrator(&self) -> bool { match *self {} }
    pub(crate) const fn peer_certificate(&self) -> Option<String> { match *self {} }
    pub(crate) const fn check_peer(&mut self) -> io::Result<()> { match *self {} }
    pub(crate) const fn reason_to_end(&self, _: &Mode) -> Option<String> { match *self {} }
    pub(crate) const fn outgoing_secrets(&self) -> usize { match *self {} }
    pub(crate) const fn is_ready(&self) -> bool { match *self {} }
    pub(crate) const fn has_unsent(&self) -> bool { match *self {} }
    pub(crate) fn handshake(&mut self, _: &mut impl Read) -> io::Result<bool> { match *self {} }
    pub(crate) fn read(&mut self, _: &mut impl Read, _: &mut [u8]) -> io::Result<usize> { match *self {} }
    pub(crate) fn write(&mut self, _: &[IoSlice<'_>]) -> io::Result<usize> { match *self {} }
    pub(crate) fn flush(&mut self, _: &mut impl Write) -> io::Result<()> { match *self {} }
}

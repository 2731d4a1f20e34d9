//! Builds and tests for other systems, in emulators and virtual machines.

pub(crate) mod arm;
pub(crate) mod guest;
pub(crate) mod macos;
pub(crate) mod windows;
pub(crate) mod windows_dotnet;
pub(crate) mod windows_headers;

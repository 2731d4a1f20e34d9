//! What is shipped: archives, system packages, crates and NuGet packages.

pub(crate) mod contents;
pub(crate) mod crates;
pub(crate) mod dist;
mod dotnet_pack;
pub(crate) mod install;
pub(crate) mod licences;
pub(crate) mod linux;
pub(crate) mod nuget;
mod nuget_samples;
mod profile;
pub(crate) mod replicated_dotnet;
pub(crate) mod system_packages;
pub(crate) mod windows_arm;
pub(crate) mod windows_build;
pub(crate) mod windows_libraries;
pub(crate) mod windows_package;
pub(crate) mod zip;

// The identity of the assembly, as services refer to it. ../README.md says what the versions and the key promise.
using System.Reflection;
using System.Runtime.CompilerServices;

[assembly: AssemblyTitle("ManagedRSLib")]
[assembly: AssemblyVersion("6.0.0.0")]
// This is 6, followed by the version of the package. It must be higher than that of the legacy file, because installers compare
// them.
[assembly: AssemblyFileVersion("6.3.0.0")]
// The build adds the product version, with the commit.
[assembly: InternalsVisibleTo("ManagedRSLib.Tests, PublicKey=002400000480000094000000060200000024000052534131000400000100010017cdfafd6dea553f3ae88867b17c830f8300de375531f07a5762a4e9839d07352c62e0920efba37a3e5f7f75831815ed0d821f5b296dd06a2bae642198a4b8b6e9e8c324ffa6eb8a9b2bd05c8627f88c0aeb4b42e576549f973664551da387210172c7895a6043ff60fdc2432b5f4df9cc6920024eefd211d0d65b338472cf84")]
#if NETSTANDARD2_0
[assembly: AssemblyMetadata("IsTrimmable", "True")]
#endif

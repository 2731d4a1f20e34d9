// Finds and loads the native library, and refuses one whose ABI does not fit this assembly.
using System;
using System.Collections.Generic;
using System.Diagnostics.CodeAnalysis;
using System.IO;
using System.Linq;
using System.Runtime.InteropServices;

namespace ManagedRSLib.ManagedRSLInterop
{
    internal static unsafe class NativeLibrary
    {
        private const string Missing = "The native library of RSL (librsl.so, rsl.dll) is neither beside ManagedRSLib.dll, nor below "
            + "runtimes/, nor where this system looks for libraries: ";
        private const string NotPackaged = "The package has the native library of RSL only for Windows and for Linux with glibc, not for "
            + "macOS or musl. Build it for this system (cargo build --release -p rsl-ffi), and put librsl.dylib or librsl.so beside "
            + "ManagedRSLib.dll or name it in the project's property RslNativeLibrary. No such library could be loaded: ";

        private static readonly object LoadLock = new object();
        private static volatile bool loaded;

        /// <summary>
        /// Loads the library once per AppDomain and compares versions and layouts. The caller must not call native functions in the
        /// same method: mono looks them up when it compiles the method, before this has run.
        /// </summary>
        /// <exception cref="DllNotFoundException">The library is missing, or has an incompatible version.</exception>
        internal static void Load()
        {
            if (loaded)
            {
                return;
            }
            lock (LoadLock)
            {
                if (!loaded)
                {
                    var windows = Path.DirectorySeparatorChar == '\\';
                    // Elsewhere the runtime finds librsl.so or librsl.dylib by itself. Loading it first would not help: musl and
                    // macOS do not know a library by its plain name after it was loaded by its path.
                    var isPackaged = windows || HasGlibc();
                    var foreign = new List<string>();
                    if (isPackaged)
                    {
                        Preload(windows, foreign);
                    }
                    CheckAbi(isPackaged ? Missing : NotPackaged, foreign);
                    loaded = true;
                }
            }
        }

        /// <summary>
        /// Loads the library from the directory of the assembly, or from runtimes/ below it. If it is not there, the runtime later
        /// searches its usual places and reports the error. Other libraries of the same name, such as the legacy RSL.dll, are
        /// skipped and added to <paramref name="foreign"/>.
        /// </summary>
        private static void Preload(bool windows, List<string> foreign)
        {
            var name = windows ? "rsl.dll" : "librsl.so";
            // The system refuses a library for another architecture.
            var systems = windows ? new[] { "win-x64", "win-arm64" } : new[] { "linux-x64", "linux-arm64" };
            foreach (var directory in Directories())
            {
                var packaged = systems.Select(system => Path.Combine(Path.Combine(Path.Combine(directory, "runtimes"), system), "native"));
                if (new[] { directory }.Concat(packaged).Any(place => TryLoad(Path.Combine(place, name), windows, foreign)))
                {
                    return;
                }
            }
        }

        private static bool HasGlibc()
        {
            try
            {
                return gnu_get_libc_version() != IntPtr.Zero;
            }
            catch (TypeLoadException)
            {
                // This is the base class of both DllNotFoundException and EntryPointNotFoundException.
                return false;
            }
        }

        private static bool TryLoad(string file, bool windows, List<string> foreign)
        {
            if (!File.Exists(file))
            {
                return false;
            }
            var library = windows ? LoadLibraryW(file) : dlopen(file, NowAndGlobal);
            if (library == IntPtr.Zero)
            {
                return false;
            }
            if ((windows ? GetProcAddress(library, VersionFunction) : dlsym(library, VersionFunction)) != IntPtr.Zero)
            {
                return true;
            }
            foreign.Add(file);
            // Of two loaded libraries with one name, the system would give the runtime the first.
            if (windows)
            {
                FreeLibrary(library);
            }
            else
            {
                dlclose(library);
            }
            return false;
        }

        /// <summary>
        /// Returns the directory of the assembly, and then those that it may have been copied from. A host that makes shadow
        /// copies, such as ASP.NET or a test runner, copies only assemblies. In a single-file application, the assembly has no
        /// directory.
        /// </summary>
        [UnconditionalSuppressMessage("SingleFile", "IL3000", Justification = "An empty location is left out.")]
        private static IEnumerable<string> Directories()
        {
            var assembly = typeof(NativeLibrary).Assembly;
            var directories = new List<string>();
            if (!string.IsNullOrEmpty(assembly.Location))
            {
                directories.Add(Path.GetDirectoryName(assembly.Location));
            }
#if NET40
            directories.Add(Path.GetDirectoryName(new Uri(assembly.EscapedCodeBase).LocalPath));
#endif
            directories.Add(AppDomain.CurrentDomain.BaseDirectory);
            return directories;
        }

        private static void CheckAbi(string whenMissing, List<string> foreign)
        {
            uint version;
            try
            {
                version = NativeMethods.rsl_abi_version();
            }
            catch (DllNotFoundException missing)
            {
                throw new DllNotFoundException(whenMissing + missing.Message, missing);
            }
            catch (EntryPointNotFoundException other)
            {
                // A runtime may look beside the assembly first, whatever is loaded already.
                var file = foreign.FirstOrDefault() ?? "the RSL.dll or librsl.so on the system's search path";
                throw new DllNotFoundException(
                    "The native library that was found is not that of RSL for this assembly. It may be the legacy RSL.dll. Delete " + file
                    + ", remove the step of the build that copies it, and build again.", other);
            }
            catch (BadImageFormatException other)
            {
                throw new DllNotFoundException("The native library of RSL is for another architecture: " + other.Message, other);
            }
            CheckVersion(version);
            CheckStructSize(0, sizeof(rsl_node), true);
            CheckStructSize(1, sizeof(rsl_member_view), false);
            CheckStructSize(2, sizeof(rsl_config), false);
            CheckStructSize(3, sizeof(rsl_health), false);
            CheckStructSize(4, sizeof(rsl_stats), false);
            CheckStructSize(5, sizeof(rsl_callbacks), false);
            CheckStructSize(6, sizeof(rsl_spawn), false);
            CheckStructSize(8, sizeof(rsl_init_params), false);
            CheckStructSize(9, sizeof(rsl_exit_policy), false);
            CheckStructSize(10, sizeof(rsl_engine_status), false);
        }

        /// <summary>Throws unless the major version equals ours and the minor version is at least ours.</summary>
        internal static void CheckVersion(uint version)
        {
            if (version >> 16 != Abi.RSL_ABI_MAJOR || (version & 0xffff) < Abi.RSL_ABI_MINOR)
            {
                throw new DllNotFoundException(string.Format(
                    "The native library of RSL has interface {0}.{1}; this assembly needs {2}.{3} or a later minor version",
                    version >> 16, version & 0xffff, Abi.RSL_ABI_MAJOR, Abi.RSL_ABI_MINOR));
            }
        }

        private static void CheckStructSize(int which, int size, bool exact)
        {
            var nativeSize = NativeMethods.rsl_struct_size(which);
            if (exact ? nativeSize != (ulong)size : nativeSize < (ulong)size)
            {
                throw new DllNotFoundException(string.Format(
                    "The native library of RSL lays struct {0} out in {1} bytes, this assembly in {2}", which, nativeSize, size));
            }
        }

        private const int NowAndGlobal = 0x102;
        private const string VersionFunction = "rsl_abi_version";

        [DllImport("kernel32", CharSet = CharSet.Unicode, ExactSpelling = true)]
        private static extern IntPtr LoadLibraryW(string path);

        [DllImport("kernel32", ExactSpelling = true)]
        private static extern IntPtr GetProcAddress(IntPtr library, [MarshalAs(UnmanagedType.LPStr)] string name);

        [DllImport("kernel32", ExactSpelling = true)]
        private static extern int FreeLibrary(IntPtr library);

        [DllImport("libc", ExactSpelling = true)]
        private static extern IntPtr gnu_get_libc_version();

        // This is called only with glibc. Before version 2.34, glibc has dlopen only in libdl.
        [DllImport("libdl.so.2", ExactSpelling = true)]
        private static extern IntPtr dlopen([MarshalAs(UnmanagedType.LPStr)] string path, int flags);

        [DllImport("libdl.so.2", ExactSpelling = true)]
        private static extern IntPtr dlsym(IntPtr library, [MarshalAs(UnmanagedType.LPStr)] string name);

        [DllImport("libdl.so.2", ExactSpelling = true)]
        private static extern int dlclose(IntPtr library);
    }
}

// The static methods of the state machine, which start and stop the library and configure TLS and notifications.
using System;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// The base class of a replicated state machine. The application derives from it and implements the callbacks. These run on
    /// managed threads of the machine, or on the thread that calls Initialize, Replay or an unload. If a callback throws on such a
    /// caller's thread, the caller gets the exception. On any other thread, the exception is unhandled and ends the process. But if
    /// SaveState or TrySaveState throws after a write to its stream has failed, only that save fails. Any thread may call the
    /// methods of this class, unless their comments say otherwise.
    /// </summary>
    public abstract unsafe partial class ManagedRSLStateMachine : IDisposable, IManagedRSLCheckpointCreator
    {
        /// <summary>Receives a notification for operators, on the thread that has raised it.</summary>
        public delegate void NotificationsCallbackDelegate(NotificationLevel level, NotificationLogID logID, string title, string message);

        private static readonly object InitLock = new object();
        private static volatile NotificationsCallbackDelegate notifications;

        /// <summary>
        /// The function that receives the notifications of this AppDomain, or null for none. It may be set at any time.
        /// </summary>
        [AllowNull, MaybeNull]
        public static NotificationsCallbackDelegate NotificationsCallback
        {
            get { return notifications; }
            set { notifications = value; }
        }

        /// <summary>Starts the library without TLS and with minidumps. Machines listen on all addresses.</summary>
        /// <param name="logPath">The directory for the log files. If it is null or empty, none are written.</param>
        /// <exception cref="InvalidOperationException">The library has already been started, in this or another AppDomain.</exception>
        public static void Init([AllowNull] string logPath)
        {
            Init(logPath, true);
        }

        /// <summary>Like <see cref="Init(string)"/>, but lets you turn minidumps off.</summary>
        public static void Init([AllowNull] string logPath, bool minidumpEnabled)
        {
            Start(logPath, null, null, null, null, null, null, false, true, true, true, minidumpEnabled);
        }

        /// <summary>
        /// Starts the library with minidumps, and with TLS that identifies peers by thumbprints. As in the legacy library, machines
        /// listen on all addresses whatever the argument says, unless <see cref="ManagedRSLExtensions.HonorListenOnAllIPs"/> is
        /// set.
        /// </summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation)
        {
            Init(logPath, thumbPrintA, thumbPrintB, listenOnAllIPs, validateCAChain, checkCertificateRevocation, true);
        }

        /// <summary>Like the overload without <paramref name="minidumpEnabled"/>, but lets you turn minidumps off.</summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation, bool minidumpEnabled)
        {
            var listen = listenOnAllIPs || !ManagedRSLExtensions.HonorListenOnAllIPs;
            Start(logPath, thumbPrintA, thumbPrintB, null, null, null, null, false, listen, validateCAChain, checkCertificateRevocation, minidumpEnabled);
            if (listen && !listenOnAllIPs)
            {
                LogWarning("Listening on all addresses, although listenOnAllIPs is false: this form of Init has always done so. ManagedRSLExtensions.HonorListenOnAllIPs makes it count.");
            }
        }

        /// <summary>Starts the library with minidumps, and with TLS that identifies peers by thumbprints and subject names.</summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation)
        {
            Init(logPath, thumbPrintA, thumbPrintB, subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist, listenOnAllIPs, validateCAChain, checkCertificateRevocation, true);
        }

        /// <summary>
        /// Starts the library with TLS that identifies peers by thumbprints and subject names. Pass null for those that you do not
        /// use.
        /// </summary>
        /// <exception cref="InvalidOperationException">
        /// The library has already been started, or TLS cannot be set up. In the second case no machine starts, so a service that
        /// has asked for TLS never sends plaintext.
        /// </exception>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation, bool minidumpEnabled)
        {
            Start(logPath, thumbPrintA, thumbPrintB, subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist, listenOnAllIPs, validateCAChain, checkCertificateRevocation, minidumpEnabled);
        }

        /// <summary>Replaces the thumbprints. Two null thumbprints clear them.</summary>
        /// <exception cref="InvalidOperationException">
        /// The new values cannot be used. Earlier valid settings remain in force.
        /// </exception>
        public static void ReplaceThumbprints([AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, bool validateCAChain, bool checkCertificateRevocation)
        {
            NativeLibrary.Load();
            SetThumbprints(thumbPrintA, thumbPrintB, validateCAChain, checkCertificateRevocation);
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void SetThumbprints(string thumbPrintA, string thumbPrintB, bool validateCAChain, bool checkCertificateRevocation)
        {
            fixed (byte* a = Utf8.Bytes(NullIfEmpty(thumbPrintA)), b = Utf8.Bytes(NullIfEmpty(thumbPrintB)))
            {
                var result = NativeMethods.rsl_tls_set_thumbprints(a, b, validateCAChain ? 1 : 0, checkCertificateRevocation ? 1 : 0);
                if (result != Abi.RSL_OK)
                {
                    throw new InvalidOperationException("Couldn't set up thumbprints", new InvalidOperationException(Status.LastError()));
                }
            }
        }

        /// <summary>
        /// Replaces the subject names and <paramref name="considerIdentitiesWhitelist"/>. Two null subjects change nothing, and two
        /// empty ones clear the names.
        /// </summary>
        /// <exception cref="InvalidOperationException">
        /// The new values cannot be used. Earlier valid settings remain in force.
        /// </exception>
        public static void ReplaceSubjects([AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist)
        {
            if (subjectA != null || subjectB != null)
            {
                NativeLibrary.Load();
                SetSubjects(subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist);
            }
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void SetSubjects(string subjectA, string thumbPrintsParentA, string subjectB, string thumbPrintsParentB, bool considerIdentitiesWhitelist)
        {
            fixed (byte* a = Utf8.Bytes(subjectA), parentsA = Utf8.Bytes(thumbPrintsParentA), b = Utf8.Bytes(subjectB), parentsB = Utf8.Bytes(thumbPrintsParentB))
            {
                var result = NativeMethods.rsl_tls_set_subjects(a, parentsA, b, parentsB, considerIdentitiesWhitelist ? 1 : 0);
                if (result != Abi.RSL_OK)
                {
                    throw new InvalidOperationException("Couldn't set up subjects", new InvalidOperationException(Status.LastError()));
                }
            }
        }

        /// <summary>
        /// Replaces the thumbprints, and then the subject names. If there are neither thumbprints nor names, it turns TLS off.
        /// </summary>
        /// <exception cref="InvalidOperationException">
        /// The new values cannot be used. Earlier valid settings remain in force.
        /// </exception>
        public static void ReplaceThumbprintsAndSubjects([AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool validateCAChain, bool checkCertificateRevocation)
        {
            ReplaceThumbprints(thumbPrintA, thumbPrintB, validateCAChain, checkCertificateRevocation);
            if (!AsksForTls(thumbPrintA, thumbPrintB, subjectA, subjectB))
            {
                // Earlier subject names would keep TLS on.
                SetSubjects(null, null, null, null, true);
            }
            ReplaceSubjects(subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist);
        }

        /// <summary>
        /// Unloads every machine of the process and stops the library. Any AppDomain may then call Init again. The call waits until
        /// no thread of a machine runs managed code. Inside a callback, it does not wait for that callback's machine.
        /// </summary>
        /// <exception cref="Exception">
        /// A callback has thrown it on this thread. That callback's machine has ended. Call Unload again to end the others.
        /// </exception>
        public static void Unload()
        {
            NativeLibrary.Load();
            UnloadAll();
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void UnloadAll()
        {
            foreach (var running in NativeMachine.CopyRooted())
            {
                running.Unload();
            }
            // This unloads the machines of other AppDomains.
            NativeMethods.rsl_unload_all();
            NativeMethods.rsl_shutdown();
            lock (InitLock)
            {
                InitClaim.Release();
            }
        }

        private static void Start(string logPath, string thumbPrintA, string thumbPrintB, string subjectA, string parentsA, string subjectB, string parentsB, bool whitelist, bool listenOnAllIPs, bool validate, bool revocation, bool minidump)
        {
            NativeLibrary.Load();
            StartLoaded(logPath, thumbPrintA, thumbPrintB, subjectA, parentsA, subjectB, parentsB, whitelist, listenOnAllIPs, validate, revocation, minidump);
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void StartLoaded(string logPath, string thumbPrintA, string thumbPrintB, string subjectA, string parentsA, string subjectB, string parentsB, bool whitelist, bool listenOnAllIPs, bool validate, bool revocation, bool minidump)
        {
            lock (InitLock)
            {
                if (!InitClaim.TryAcquire())
                {
                    // The legacy library applies the TLS settings before it refuses, so a second Init can rotate certificates.
                    // Here, a refused Init never turns TLS off. [HARD-616]
                    if (AsksForTls(thumbPrintA, thumbPrintB, subjectA, subjectB))
                    {
                        ReplaceThumbprintsAndSubjects(thumbPrintA, thumbPrintB, subjectA, parentsA, subjectB, parentsB, whitelist, validate, revocation);
                    }
                    throw new InvalidOperationException("Another AppDomain has initialized RSL already");
                }
                try
                {
                    ReplaceThumbprintsAndSubjects(thumbPrintA, thumbPrintB, subjectA, parentsA, subjectB, parentsB, whitelist, validate, revocation);
                    if (listenOnAllIPs)
                    {
                        NativeMethods.rsl_enable_listen_on_all_ips();
                    }
                    NativeMethods.rsl_set_minidump_enabled(minidump ? 1 : 0);
                    fixed (byte* path = Utf8.Bytes(NullIfEmpty(logPath)))
                    {
                        var parameters = new rsl_init_params
                        {
                            struct_size = (uint)sizeof(rsl_init_params),
                            log_path = (IntPtr)path,
                            notify = AppDomainHooks.Notify
                        };
                        if (NativeMethods.rsl_init(&parameters) != Abi.RSL_OK)
                        {
                            throw new Exception("Failed to initialize RSLib", new InvalidOperationException(Status.LastError()));
                        }
                    }
                }
                catch
                {
                    InitClaim.Release();
                    throw;
                }
            }
        }

        private static bool AsksForTls(string thumbPrintA, string thumbPrintB, string subjectA, string subjectB)
        {
            return (NullIfEmpty(thumbPrintA) ?? NullIfEmpty(thumbPrintB) ?? subjectA ?? subjectB) != null;
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        internal static void LogWarning(string title)
        {
            fixed (byte* text = Utf8.Bytes(title))
            {
                NativeMethods.rsl_log((int)NotificationLevel.Warning, text);
            }
        }

        private static string NullIfEmpty(string text)
        {
            return string.IsNullOrEmpty(text) ? null : text;
        }
    }
}

// The process-wide part of the state machine: starting and ending the library, TLS, notifications.
using System;
using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    /// <summary>
    /// A replicated state machine: the application derives from it and implements the callbacks. Callbacks run on managed
    /// threads, or on the thread that calls Initialize, Replay or an unload. An exception that leaves a callback there reaches
    /// that caller; on any other thread it is unhandled and ends the process. One that leaves SaveState or TrySaveState after
    /// a write to its stream has failed only fails that save.
    /// Unless said otherwise, members may be called from any thread.
    /// </summary>
    public abstract unsafe partial class ManagedRSLStateMachine : IDisposable, IManagedRSLCheckpointCreator
    {
        /// <summary>Gets what operators must see, on the thread concerned.</summary>
        public delegate void NotificationsCallbackDelegate(NotificationLevel level, NotificationLogID logID, string title, string message);

        private static readonly object ProcessGate = new object();
        private static volatile NotificationsCallbackDelegate notifications;

        /// <summary>Who gets the notifications of this AppDomain; null = nobody. May be set at any time.</summary>
        [AllowNull, MaybeNull]
        public static NotificationsCallbackDelegate NotificationsCallback
        {
            get { return notifications; }
            set { notifications = value; }
        }

        /// <summary>Starts the library without TLS, with dumps, listening on all addresses.</summary>
        /// <param name="logPath">Where log files go; null or empty = none.</param>
        /// <exception cref="InvalidOperationException">It was started before, here or in another AppDomain.</exception>
        public static void Init([AllowNull] string logPath)
        {
            Init(logPath, true);
        }

        /// <summary>As <see cref="Init(string)"/>.</summary>
        public static void Init([AllowNull] string logPath, bool minidumpEnabled)
        {
            Start(logPath, null, null, null, null, null, null, false, true, true, true, minidumpEnabled);
        }

        /// <summary>
        /// Starts the library with TLS by thumbprints, with dumps. It listens on all addresses whatever is asked for, as
        /// legacy does, unless <see cref="ManagedRSLExtensions.HonorListenOnAllIPs"/> is set.
        /// </summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation)
        {
            Init(logPath, thumbPrintA, thumbPrintB, listenOnAllIPs, validateCAChain, checkCertificateRevocation, true);
        }

        /// <summary>As the form without <paramref name="minidumpEnabled"/>.</summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation, bool minidumpEnabled)
        {
            var listen = listenOnAllIPs || !ManagedRSLExtensions.HonorListenOnAllIPs;
            Start(logPath, thumbPrintA, thumbPrintB, null, null, null, null, false, listen, validateCAChain, checkCertificateRevocation, minidumpEnabled);
            if (listen && !listenOnAllIPs)
            {
                LogWarning("Listening on all addresses, although listenOnAllIPs is false: this form of Init has always done so. ManagedRSLExtensions.HonorListenOnAllIPs makes it count.");
            }
        }

        /// <summary>Starts the library with TLS by thumbprints and subject names, with dumps.</summary>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation)
        {
            Init(logPath, thumbPrintA, thumbPrintB, subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist, listenOnAllIPs, validateCAChain, checkCertificateRevocation, true);
        }

        /// <summary>Starts the library with TLS by thumbprints and subject names; absent ones are null.</summary>
        /// <exception cref="InvalidOperationException">It was started before, or TLS cannot be had: then no machine starts, so
        /// that who asked for TLS never gets plaintext.</exception>
        public static void Init([AllowNull] string logPath, [AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool listenOnAllIPs, bool validateCAChain, bool checkCertificateRevocation, bool minidumpEnabled)
        {
            Start(logPath, thumbPrintA, thumbPrintB, subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist, listenOnAllIPs, validateCAChain, checkCertificateRevocation, minidumpEnabled);
        }

        /// <summary>Replaces the thumbprints; null, null clears them.</summary>
        /// <exception cref="InvalidOperationException">They cannot be used; earlier valid settings stay.</exception>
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

        /// <summary>Replaces the subject names and the switch. Two null subjects change nothing; two empty ones clear them.</summary>
        /// <exception cref="InvalidOperationException">They cannot be used; earlier valid settings stay.</exception>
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

        /// <summary>Replaces the thumbprints, then the subject names. Without any of either it turns TLS off.</summary>
        /// <exception cref="InvalidOperationException">They cannot be used; earlier valid settings stay.</exception>
        public static void ReplaceThumbprintsAndSubjects([AllowNull] string thumbPrintA, [AllowNull] string thumbPrintB, [AllowNull] string subjectA, [AllowNull] string thumbPrintsParentA, [AllowNull] string subjectB, [AllowNull] string thumbPrintsParentB, bool considerIdentitiesWhitelist, bool validateCAChain, bool checkCertificateRevocation)
        {
            ReplaceThumbprints(thumbPrintA, thumbPrintB, validateCAChain, checkCertificateRevocation);
            if (!AsksForTls(thumbPrintA, thumbPrintB, subjectA, subjectB))
            {
                // Earlier subjects would keep it on.
                SetSubjects(null, null, null, null, true);
            }
            ReplaceSubjects(subjectA, thumbPrintsParentA, subjectB, thumbPrintsParentB, considerIdentitiesWhitelist);
        }

        /// <summary>
        /// Unloads every machine of the process and stops the library; Init may follow, also in another AppDomain. Waits until
        /// no thread of a machine runs managed code any more; inside a callback, not for that callback's machine.
        /// </summary>
        /// <exception cref="Exception">What a callback threw on this thread. Its machine has ended; another call ends the rest.</exception>
        public static void Unload()
        {
            NativeLibrary.Load();
            UnloadAll();
        }

        [MethodImpl(MethodImplOptions.NoInlining)]
        private static void UnloadAll()
        {
            foreach (var running in Life.Running())
            {
                running.Unload();
            }
            // Those of other AppDomains.
            NativeMethods.rsl_unload_all();
            NativeMethods.rsl_shutdown();
            lock (ProcessGate)
            {
                Claim.Release();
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
            lock (ProcessGate)
            {
                if (!Claim.Take())
                {
                    // Legacy sets TLS before it refuses, so a second Init can rotate certificates. It never turns TLS off here. [HARD-616]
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
                            notify = Domain.Notify
                        };
                        if (NativeMethods.rsl_init(&parameters) != Abi.RSL_OK)
                        {
                            throw new Exception("Failed to initialize RSLib", new InvalidOperationException(Status.LastError()));
                        }
                    }
                }
                catch
                {
                    Claim.Release();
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

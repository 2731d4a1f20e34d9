// The functions that native code calls. Each has a static delegate, which stays rooted as long as the AppDomain exists. No
// exception leaves these functions.
using System;
using System.Runtime.InteropServices;
using System.Threading;

namespace ManagedRSLib.ManagedRSLInterop
{
    internal static unsafe class Thunks
    {
        // Native code holds function pointers to these delegates.
        private static readonly rsl_callbacks_load_state LoadStateThunk = LoadState;
        private static readonly rsl_callbacks_execute_replicated ExecuteThunk = Execute;
        private static readonly rsl_callbacks_after_execute CommitThunk = Commit;
        private static readonly rsl_make_durable_with_id_fn MakeDurableThunk = MakeDurable;
        private static readonly rsl_callbacks_execute_fast_read ReadThunk = Read;
        private static readonly rsl_callbacks_abort_request AbortThunk = Abort;
        private static readonly rsl_callbacks_try_save_state SaveThunk = Save;
        private static readonly rsl_callbacks_state_saved SavedThunk = Saved;
        private static readonly rsl_callbacks_state_copied CopiedThunk = Copied;
        private static readonly rsl_callbacks_notify_status StatusThunk = StatusChanged;
        private static readonly rsl_callbacks_notify_primary_recovered RecoveredThunk = Recovered;
        private static readonly rsl_callbacks_notify_configuration_changed ChangedThunk = Changed;
        private static readonly rsl_callbacks_abort_change_configuration AbortChangeThunk = AbortChange;
        private static readonly rsl_callbacks_can_become_primary CanBecomeThunk = CanBecome;
        private static readonly rsl_callbacks_accept_message AcceptThunk = Accept;
        private static readonly rsl_callbacks_shut_down ShutDownThunk = ShutDown;
        private static readonly rsl_spawn_spawn SpawnThunk = SpawnThread;
        private static readonly rsl_notify_fn NotifyThunk = Notify;
        private static readonly rsl_exit_policy_on_exit ExitThunk = Exit;

        // The exception of a callback, while the library's fatal error path runs on this thread.
        [ThreadStatic]
        private static Exception fatalException;

        internal static IntPtr NotifyPointer
        {
            get { return Pointer(NotifyThunk); }
        }

        internal static IntPtr MakeDurablePointer
        {
            get { return Pointer(MakeDurableThunk); }
        }

        internal static rsl_callbacks Table(bool isOnDisk)
        {
            return new rsl_callbacks
            {
                struct_size = (uint)sizeof(rsl_callbacks),
                flags = Abi.RSL_CB_DEFAULT_RESOLVE,
                load_state = Pointer(LoadStateThunk),
                execute_replicated = Pointer(ExecuteThunk),
                after_execute = isOnDisk ? Pointer(CommitThunk) : IntPtr.Zero,
                execute_fast_read = Pointer(ReadThunk),
                abort_request = Pointer(AbortThunk),
                try_save_state = Pointer(SaveThunk),
                state_saved = Pointer(SavedThunk),
                state_copied = Pointer(CopiedThunk),
                notify_status = Pointer(StatusThunk),
                notify_primary_recovered = Pointer(RecoveredThunk),
                notify_configuration_changed = Pointer(ChangedThunk),
                abort_change_configuration = Pointer(AbortChangeThunk),
                can_become_primary = Pointer(CanBecomeThunk),
                accept_message = Pointer(AcceptThunk),
                shut_down = Pointer(ShutDownThunk)
            };
        }

        internal static rsl_spawn Spawn(MachineHandle machine)
        {
            return new rsl_spawn
            {
                struct_size = (uint)sizeof(rsl_spawn),
                ctx = machine.Context,
                spawn = Pointer(SpawnThunk)
            };
        }

        internal static rsl_exit_policy ExitPolicy(IntPtr context)
        {
            return new rsl_exit_policy
            {
                struct_size = (uint)sizeof(rsl_exit_policy),
                ctx = context,
                on_exit = Pointer(ExitThunk)
            };
        }

        /// <summary>
        /// Passes the exception of a callback to the caller on this thread. Without such a caller, it ends the process. [NET-34]
        /// </summary>
        private static void HandleException(NativeMachine native, string callback, Exception exception)
        {
            if (!native.TryStoreForCaller(exception))
            {
                Fatal(callback, exception);
            }
        }

        /// <summary>Logs an exception at the level Assert, sends a notification, and ends the process.</summary>
        private static void Fatal(string callback, Exception exception)
        {
            var text = "Exception in " + callback + ": " + exception;
            fatalException = exception;
            // The policy of the process is set only now, because it would otherwise outlive this AppDomain.
            var policy = ExitPolicy(IntPtr.Zero);
            NativeMethods.rsl_set_exit_policy(&policy);
            fixed (byte* what = Utf8.Bytes(text.Replace('\0', ' ')))
            {
                NativeMethods.rsl_fatal(what);
            }
            // This is not reached, because the exit policy ends the process in Exit.
            Environment.FailFast(text, exception);
        }

        /// <summary>
        /// Ends the process with an unhandled exception, so that AppDomain.UnhandledException is raised as in the legacy library.
        /// The exception must be thrown on a thread without native frames.
        /// </summary>
        private static void EndProcessWith(Exception exception)
        {
            try
            {
                var thread = new Thread(() => NativeCall.Rethrow(exception)) { IsBackground = true };
                thread.Start();
                thread.Join();
            }
            finally
            {
                // A host may ignore unhandled exceptions, but the state of the machine is unknown.
                Environment.FailFast("Exception in a callback of RSL: " + exception, exception);
            }
        }

        /// <summary>Returns a function pointer for a delegate. The caller must keep the delegate rooted.</summary>
        internal static IntPtr Pointer<T>(T thunk) where T : class
        {
#if NETSTANDARD2_0
            // The generic overload tells an ahead-of-time compiler which stub to generate.
            return Marshal.GetFunctionPointerForDelegate(thunk);
#else
            return Marshal.GetFunctionPointerForDelegate((Delegate)(object)thunk);
#endif
        }

        /// <summary>Runs a callback's body, unless the application gets no more callbacks.</summary>
        private static int Run(IntPtr context, string callback, Func<ManagedRSLStateMachine, int> body)
        {
            var native = NativeMachine.EnterCallback(context);
            try
            {
                return native.IsMuted ? 0 : body(native.Owner);
            }
            catch (Exception exception)
            {
                HandleException(native, callback, exception);
                return 0;
            }
            finally
            {
                NativeMachine.LeaveCallback();
            }
        }

        /// <summary>Like <see cref="Run"/>, for a callback that receives a cookie. The cookie is always released.</summary>
        private static void RunWithCookie(IntPtr context, string callback, IntPtr cookie, int why, Action<ManagedRSLStateMachine, object> body)
        {
            var native = NativeMachine.EnterCallback(context);
            try
            {
                using (var returned = new Cookie(cookie))
                {
                    var call = returned.Value as IAwaitedCall;
                    if (call != null)
                    {
                        call.Aborted((RSLResponse)why);
                    }
                    else if (!native.IsMuted)
                    {
                        body(native.Owner, returned.Value);
                    }
                }
            }
            catch (Exception exception)
            {
                HandleException(native, callback, exception);
            }
            finally
            {
                NativeMachine.LeaveCallback();
            }
        }

        private static int LoadState(IntPtr context, IntPtr reader)
        {
            return Run(context, "LoadState", machine =>
            {
                var stream = reader == IntPtr.Zero ? null : new ManagedRSLCheckpointStream(new ReaderHandle(reader));
                try
                {
                    return machine.LoadState(stream) ? 1 : 0;
                }
                finally
                {
                    if (stream != null)
                    {
                        stream.Detach();
                    }
                }
            });
        }

        // Execute and Read do not use Run, because its lambda would allocate a closure for every request.
        private static void Execute(IntPtr context, void* request, UIntPtr length, IntPtr cookie, int* saveState)
        {
            var save = false;
            var native = NativeMachine.EnterCallback(context);
            try
            {
                using (var returned = new Cookie(cookie))
                {
                    var call = returned.Value as IAwaitedCall;
                    if (!native.IsMuted)
                    {
                        native.Owner.ExecuteReplicatedRequest(Copy(request, (ulong)length), returned.Value, ref save);
                        if (call != null && native.HasFailed)
                        {
                            // The machine has failed, so the service may have set no result.
                            call.Aborted(RSLResponse.RSLShuttingDown);
                        }
                        else if (call != null)
                        {
                            native.AnswerAfterCommit(call);
                        }
                    }
                    else if (call != null)
                    {
                        call.Aborted(RSLResponse.RSLShuttingDown);
                    }
                }
            }
            catch (Exception exception)
            {
                HandleException(native, "ExecuteReplicatedRequest", exception);
            }
            finally
            {
                NativeMachine.LeaveCallback();
            }
            *saveState = save ? 1 : 0;
        }

        private static void Commit(IntPtr context)
        {
            // The lambda captures nothing, so it is allocated once.
            var hasReturned = Run(context, "CommitDecree", machine =>
            {
                ((IManagedRSLStateOnDisk)machine).CommitDecree(machine.GetCurrentSequenceNumber());
                return 1;
            });
            var native = NativeMachine.FromContext(context);
            native.EndUncommitted(hasReturned != 0 && !native.HasFailed);
        }

        private static ulong MakeDurable(IntPtr context, byte* setId)
        {
            ulong seqNo = 0;
            byte[] stored = null;
            var hasAnswered = Run(context, "MakeDurable", machine =>
            {
                seqNo = ((IManagedRSLStateOnDisk)machine).MakeDurable();
                stored = StoredSetId(machine as IManagedRSLStateOnDiskWithSetId);
                return 1;
            });
            if (hasAnswered == 0)
            {
                // The library would take the result 0 for an empty state.
                NativeMachine.FromContext(context).Fail("MakeDurable has not answered");
            }
            else if (stored != null)
            {
                Marshal.Copy(stored, 0, (IntPtr)setId, Abi.RSL_SET_ID_SIZE);
            }
            return seqNo;
        }

        private static byte[] StoredSetId(IManagedRSLStateOnDiskWithSetId state)
        {
            var id = state == null ? null : state.GetStoredSetId();
            if (id != null && id.Length != Abi.RSL_SET_ID_SIZE)
            {
                throw new InvalidOperationException(
                    "GetStoredSetId has returned " + id.Length + " bytes; the id of a set has " + Abi.RSL_SET_ID_SIZE);
            }
            return id;
        }

        private static void Read(IntPtr context, void* request, UIntPtr length, IntPtr cookie)
        {
            var native = NativeMachine.EnterCallback(context);
            try
            {
                using (var returned = new Cookie(cookie))
                {
                    var call = returned.Value as IAwaitedCall;
                    if (native.IsMuted)
                    {
                        if (call != null)
                        {
                            call.Aborted(RSLResponse.RSLShuttingDown);
                        }
                    }
                    else if (call != null)
                    {
                        call.Executed();
                    }
                    else
                    {
                        native.Owner.ExecuteFastReadRequest(Copy(request, (ulong)length), returned.Value);
                    }
                }
            }
            catch (Exception exception)
            {
                HandleException(native, "ExecuteFastReadRequest", exception);
            }
            finally
            {
                NativeMachine.LeaveCallback();
            }
        }

        private static void Abort(IntPtr context, int why, IntPtr cookie)
        {
            RunWithCookie(context, "AbortRequest", cookie, why, (machine, returned) => machine.AbortRequest((RSLResponse)why, returned));
        }

        private static int Save(IntPtr context, IntPtr writer)
        {
            return Run(context, "TrySaveState", machine =>
            {
                var stream = new ManagedRSLCheckpointStream(new WriterHandle(writer));
                try
                {
                    return machine.TrySaveState(stream) ? 1 : 0;
                }
                catch (Exception exception)
                {
                    // The service may have closed its stream, so only the native writer knows whether a write has failed.
                    if (NativeMethods.rsl_writer_close(new WriterHandle(writer)) == Abi.RSL_WIN32_OK)
                    {
                        throw;
                    }
                    // A full disk or a disconnected receiver is not the service's fault. Returning 0 would suspend checkpoints.
                    // [CABI-53]
                    ManagedRSLStateMachine.LogWarning(exception.GetType() + " in TrySaveState after its stream had failed: only this save fails");
                    return 1;
                }
                finally
                {
                    stream.Detach();
                }
            });
        }

        private static void Saved(IntPtr context, ulong seq, byte* file)
        {
            var name = Utf8.Get(file);
            Run(context, "StateSaved", machine =>
            {
                machine.StateSaved(seq, name);
                return 0;
            });
        }

        private static void Copied(IntPtr context, ulong seq, byte* file, IntPtr cookie)
        {
            var name = Utf8.Get(file) ?? "";
            RunWithCookie(context, "StateCopied", cookie, Abi.RSL_OK, (machine, returned) => machine.StateCopied(seq, name, returned));
        }

        private static void StatusChanged(IntPtr context, int isPrimary)
        {
            Run(context, "NotifyStatus", machine =>
            {
                machine.NotifyStatus(isPrimary != 0);
                return 0;
            });
        }

        private static void Recovered(IntPtr context)
        {
            Run(context, "NotifyPrimaryRecovered", machine =>
            {
                machine.NotifyPrimaryRecovered();
                return 0;
            });
        }

        private static void Changed(IntPtr context, IntPtr cookie)
        {
            RunWithCookie(context, "NotifyConfigurationChanged", cookie, Abi.RSL_OK, (machine, returned) => machine.NotifyConfigurationChanged(returned));
        }

        private static void AbortChange(IntPtr context, int why, IntPtr cookie)
        {
            RunWithCookie(context, "AbortChangeConfiguration", cookie, why, (machine, returned) => machine.AbortChangeConfiguration((RSLResponse)why, returned));
        }

        private static int CanBecome(IntPtr context, IntPtr sink)
        {
            return Run(context, "CanBecomePrimary", machine =>
            {
                byte[] data = null;
                if (!machine.CanBecomePrimary(ref data))
                {
                    return 0;
                }
                if (data != null && data.Length > 0)
                {
                    fixed (byte* bytes = data)
                    {
                        ManagedRSLInterop.Status.Check(NativeMethods.rsl_cookie_sink_set(sink, bytes, (uint)data.Length));
                    }
                }
                return 1;
            });
        }

        private static int Accept(IntPtr context, rsl_node* from, void* data, uint length)
        {
            var bytes = data == null ? null : Copy(data, length);
            var node = new ManagedRSLNode();
            node.CopyFromNative(from);
            return Run(context, "AcceptMessageFromReplica", machine => machine.AcceptMessageFromReplica(node, bytes) ? 1 : 0);
        }

        private static void ShutDown(IntPtr context, int why)
        {
            // If the machine has failed during a decree, that decree is never committed.
            NativeMachine.FromContext(context).EndUncommitted(false);
            Run(context, "ShutDown", machine =>
            {
                machine.ShutDown((RSLResponse)why);
                return 0;
            });
            NativeMachine.FromContext(context).Unroot();
        }

        private static int SpawnThread(IntPtr context, IntPtr start, int priority, IntPtr argument)
        {
            try
            {
                return NativeMachine.FromContext(context).Spawn(start, priority, argument) ? 0 : 1;
            }
            catch (Exception exception)
            {
                Fatal("the creation of a thread", exception);
                return 1;
            }
        }

        private static void Notify(IntPtr context, int level, int logId, byte* title, byte* message)
        {
            var callback = ManagedRSLStateMachine.NotificationsCallback;
            if (callback == null)
            {
                return;
            }
            try
            {
                callback((NotificationLevel)level, (NotificationLogID)logId, Utf8.Get(title), Utf8.Get(message));
            }
            catch (Exception exception)
            {
                if (fatalException != null)
                {
                    // This notification reports an earlier exception, which is already ending the process.
                    return;
                }
                var call = NativeCall.Innermost;
                if (call == null)
                {
                    Fatal("NotificationsCallback", exception);
                }
                else
                {
                    call.Fail(exception);
                }
            }
        }

        private static int Exit(IntPtr context, IntPtr machine, int reason, int code)
        {
            if (reason == Abi.RSL_EXIT_REASON_FATAL && fatalException != null)
            {
                EndProcessWith(fatalException);
            }
            if (reason == Abi.RSL_EXIT_REASON_FATAL || context == IntPtr.Zero)
            {
                return 0;
            }
            return Run(context, "EndingProcess", ending => ManagedRSLExtensions.MayEndProcess(code) ? 0 : 1);
        }

        /// <summary>Copies the bytes into a new array, which the application may keep.</summary>
        private static byte[] Copy(void* data, ulong length)
        {
            var bytes = new byte[length];
            Marshal.Copy((IntPtr)data, bytes, 0, bytes.Length);
            return bytes;
        }
    }
}

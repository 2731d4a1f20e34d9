// The methods that query a machine.
using System;
using System.IO;
using ManagedRSLib.ManagedRSLInterop;

namespace ManagedRSLib
{
    public abstract unsafe partial class ManagedRSLStateMachine
    {
        /// <summary>
        /// Returns the last executed decree. Inside ExecuteReplicatedRequest, it returns the decree that is being executed. It does
        /// not block.
        /// </summary>
        public ulong GetCurrentSequenceNumber()
        {
            return NativeMethods.rsl_machine_current_sequence(RequireNativeHandle());
        }

        /// <summary>Returns the last decree that this machine knows to be chosen. It does not block.</summary>
        public ulong GetHighestPassedSequenceNumber()
        {
            return NativeMethods.rsl_machine_highest_passed_sequence(RequireNativeHandle());
        }

        /// <summary>Returns whether a chosen decree is waiting for execution or is being executed. It does not block.</summary>
        public bool IsAnyRequestPendingExecution()
        {
            return NativeMethods.rsl_machine_has_pending_execution(RequireNativeHandle()) != 0;
        }

        /// <summary>
        /// Fills in the primary, as far as this machine knows it. If the primary is unknown, the node gets an empty id.
        /// </summary>
        /// <exception cref="ArgumentNullException">The node is null.</exception>
        public void GetCurrentPrimary(ManagedRSLNode node)
        {
            if (node == null)
            {
                throw new ArgumentNullException("node");
            }
            rsl_node primary;
            CheckResult(NativeMethods.rsl_machine_current_primary(RequireNativeHandle(), &primary));
            node.CopyFromNative(&primary);
        }

        /// <summary>
        /// Fills in the configuration of the executed state. Before the bootstrap, the set is empty and the number is 0.
        /// </summary>
        /// <returns>False when the machine has ended.</returns>
        /// <exception cref="ArgumentNullException">The set is null.</exception>
        public bool GetConfiguration(ManagedRSLMemberSet gc_memberSet, ref uint gc_configNumber)
        {
            if (gc_memberSet == null)
            {
                throw new ArgumentNullException("gc_memberSet");
            }
            MemberSetHandle members;
            uint number;
            var status = NativeMethods.rsl_machine_get_configuration(RequireNativeHandle(), out members, &number);
            using (members)
            {
                CheckResult(status);
                if (status != Abi.RSL_OK)
                {
                    return false;
                }
                gc_memberSet.CopyFromNative(members);
            }
            gc_configNumber = number;
            return true;
        }

        /// <summary>Returns what this primary knows about a member, which may be the primary itself.</summary>
        /// <exception cref="ArgumentNullException">The id is null.</exception>
        /// <exception cref="ArgumentException">The id has 64 bytes or more.</exception>
        /// <exception cref="InvalidDataException">This is not the primary, or it knows no such member.</exception>
        public ManagedReplicaHealth GetReplicaHealth(string memberId)
        {
            if (memberId == null)
            {
                throw new ArgumentNullException("memberId");
            }
            if (Utf8.Length(Utf8.UpToNul(memberId)) >= Abi.RSL_MEMBER_ID_SIZE)
            {
                throw new ArgumentException("It may have at most 63 bytes", "memberId");
            }
            var health = new rsl_health { struct_size = (uint)sizeof(rsl_health) };
            fixed (byte* id = Utf8.Bytes(memberId))
            {
                if (NativeMethods.rsl_machine_replica_health(RequireNativeHandle(), id, &health) != Abi.RSL_OK)
                {
                    throw new InvalidDataException("Legislator couldn't calculate the Health");
                }
            }
            return new ManagedReplicaHealth(&health);
        }

        /// <summary>
        /// The health of each member. On the primary, the other members come first and the primary last. On other machines, the
        /// entries hold no information. Before the bootstrap, the array is empty.
        /// </summary>
        /// <exception cref="InvalidDataException">The configuration cannot be read.</exception>
        public ManagedReplicaHealth[] MemberSetHealth
        {
            get
            {
                var machine = RequireNativeHandle();
                // The last attempt has room for more members than a set can have.
                for (var attempt = 0; attempt < 12; attempt++)
                {
                    UIntPtr count;
                    var entries = new rsl_health[32 << attempt];
                    entries[0].struct_size = (uint)sizeof(rsl_health);
                    fixed (rsl_health* first = entries)
                    {
                        var status = NativeMethods.rsl_machine_replicas_health(machine, first, (UIntPtr)(uint)entries.Length, &count);
                        if (status == Abi.RSL_OK)
                        {
                            return ToHealthArray(first, (int)count);
                        }
                        if (status != Abi.RSL_E_BUFFER_TOO_SMALL)
                        {
                            break;
                        }
                    }
                }
                throw new InvalidDataException("The health of the members cannot be read");
            }
        }

        /// <summary>Returns the statistics for the period since the previous snapshot.</summary>
        public ManagedRSLStats GetStatisticsSnapshot()
        {
            var stats = new rsl_stats { struct_size = (uint)sizeof(rsl_stats) };
            CheckResult(NativeMethods.rsl_machine_stats(RequireNativeHandle(), &stats));
            return ManagedRSLStats.Of(&stats);
        }

        private ManagedReplicaHealth[] ToHealthArray(rsl_health* first, int count)
        {
            if (count > 0)
            {
                var all = new ManagedReplicaHealth[count];
                for (var index = 0; index < count; index++)
                {
                    all[index] = new ManagedReplicaHealth(first + index);
                }
                return all;
            }
            uint number = 0;
            using (var members = new ManagedRSLMemberSet())
            {
                if (!GetConfiguration(members, ref number))
                {
                    throw new InvalidDataException("The configuration cannot be read");
                }
                return Array.ConvertAll(members.MemberArray, member => new ManagedReplicaHealth { MemberId = "" });
            }
        }
    }
}

// Repeats the commands of a test in another process, because the hash codes of .NET have a seed for each process.

using System.Buffers;
using System.Diagnostics;
using System.Reflection;
using System.Runtime.Loader;
using System.Text.Json;
using Microsoft.Extensions.Logging;
using Rsl.Interop;

/// <summary>The runtime calls this before the program's Main, and only in the process that <see cref="Rsl.SecondProcess"/> starts.</summary>
#pragma warning disable CA1050 // The runtime looks for this name outside of every namespace.
internal static class StartupHook
#pragma warning restore CA1050
{
    public static void Initialize() => Rsl.SecondProcess.RunJobAndExit();
}

namespace Rsl
{
    internal static class SecondProcess
    {
        private const string JobVariable = "DOTNET_RSL_SECOND_PROCESS";
        private static readonly TimeSpan TimeLimit = TimeSpan.FromMinutes(1);

        /// <summary>Throws if a second process gets other answers or digests from this state and these commands.</summary>
        internal static void Compare(Application application, byte[] saved, List<byte[]> commands)
        {
            string assemblies = AppContext.GetData("TRUSTED_PLATFORM_ASSEMBLIES") as string ?? "";
            Job job = new(application.State.AssemblyQualifiedName!, [application.State.Assembly.Location, .. assemblies.Split(Path.PathSeparator)], saved, commands);
            DirectoryInfo directory = Directory.CreateTempSubdirectory("rsl-");
            try
            {
                string file = Path.Combine(directory.FullName, "job");
                File.WriteAllBytes(file, JsonSerializer.SerializeToUtf8Bytes(job));
                if (Run(application.State, file) is string why)
                {
                    application.Log(LogLevel.Warning, $"The commands were not repeated in a second process: {why}. Use CheckHistoryAsync.", null);
                    return;
                }
                string[] here = [.. Results(application.State, job)], there = File.ReadAllLines(file + ".results");
                int same = here.Zip(there).TakeWhile(pair => pair.First == pair.Second).Count();
                if (same < Math.Max(here.Length, there.Length))
                {
                    throw new ReplicatedException(Failure.Failed, isNotExecuted: false,
                        $"the application is not deterministic: in a second process, command {same + 1} has another answer or digest "
                        + "(GetHashCode, HashCode, or the order of an immutable or concurrent collection?)");
                }
            }
            finally
            {
                directory.Delete(recursive: true);
            }
        }

        /// <summary>Does the work of the second process, and then exits.</summary>
        internal static void RunJobAndExit()
        {
            string file = Environment.GetEnvironmentVariable(JobVariable)!;
            Job job = JsonSerializer.Deserialize<Job>(File.ReadAllBytes(file))!;
            AssemblyLoadContext.Default.Resolving += (context, name) =>
                job.Assemblies.FirstOrDefault(path => Path.GetFileNameWithoutExtension(path) == name.Name) is string path
                    ? context.LoadFromAssemblyPath(path)
                    : null;
            File.WriteAllLines(file + ".results", Results(Type.GetType(job.State, throwOnError: true)!, job));
            Environment.Exit(0);
        }

        /// <summary>Runs the second process. Returns null if it has written its results, and otherwise the reason.</summary>
        private static string? Run(Type state, string file)
        {
            string own = typeof(SecondProcess).Assembly.Location, entry = Assembly.GetEntryAssembly()?.Location ?? "";
            // Without the hook the new process would run the program itself.
            bool hasHooks = !AppContext.TryGetSwitch("System.StartupHookProvider.IsSupported", out bool isSupported) || isSupported;
            if (state.GetConstructor(Type.EmptyTypes) is null)
            {
                return "the state has no constructor without parameters";
            }
            if (!hasHooks || own == "" || entry == "" || Environment.ProcessPath is not string program)
            {
                return "the program is trimmed, or is a single file";
            }
            ProcessStartInfo start = new(program) { Environment = { ["DOTNET_STARTUP_HOOKS"] = own, [JobVariable] = file }, RedirectStandardError = true };
            if (Path.GetFileNameWithoutExtension(program) == "dotnet")
            {
                // The host of a test runner uses the configuration of the tests.
                string? configuration = ((string[])[entry, state.Assembly.Location])
                    .Select(assembly => Path.ChangeExtension(assembly, ".runtimeconfig.json")).FirstOrDefault(File.Exists);
                ((List<string>)["exec", .. configuration is null ? (string[])[] : ["--runtimeconfig", configuration], entry]).ForEach(start.ArgumentList.Add);
            }
            else if (Path.GetFileNameWithoutExtension(entry) != Path.GetFileName(program).Replace(".exe", "", StringComparison.OrdinalIgnoreCase))
            {
                return "the program is no host of .NET";
            }
            using Process process = Process.Start(start)!;
            Task<string> errors = process.StandardError.ReadToEndAsync();
            if (!process.WaitForExit(TimeLimit))
            {
                process.Kill();
                return "it has taken more than a minute";
            }
            return process.ExitCode == 0 ? null : $"it has failed: {errors.Result.Trim()}";
        }

        /// <summary>
        /// Applies the commands, and returns a line for each. The bytes of an answer are sorted, because equal collections may be written
        /// in any order.
        /// </summary>
        private static List<string> Results(Type type, Job job)
        {
            MethodInfo bind = typeof(Application).GetMethod(nameof(Application.BindingOf), BindingFlags.Static | BindingFlags.NonPublic)!;
            var binding = (Binding)bind.MakeGenericMethod(type).Invoke(null, null)!;
            var state = (IReplicatedState)Activator.CreateInstance(type)!;
            using IDisposable? resource = state as IDisposable;
            List<string> lines = [];
            try
            {
                state.Load(new MemoryStream(job.Saved));
                foreach (byte[] command in job.Commands)
                {
                    ArrayBufferWriter<byte> answer = new();
                    (state as IVersionedState)?.UseSetVersion(binding.ServiceVersion);
                    (state as ITimedState)?.Advance(job.Time.AddMilliseconds(lines.Count));
                    (state as IPositionedState)?.UsePosition(new(uint.MaxValue, (uint)lines.Count));
                    binding.Apply(state, command, answer, isTrusted: true, onDropped: null);
                    lines.Add($"{Convert.ToHexString([.. answer.WrittenSpan.ToArray().Order()])} {(state as IDigestState)?.Digest()}");
                }
            }
            catch (Exception error) when (error is not OutOfMemoryException)
            {
                lines.Add($"{error.GetType()}");
            }
            return lines;
        }

        private sealed record Job(string State, string[] Assemblies, byte[] Saved, List<byte[]> Commands)
        {
            public DateTimeOffset Time { get; init; } = DateTimeOffset.UtcNow;
        }
    }
}

// Runs every method with the attribute [Test], or those whose names contain an argument.

using System.Collections.Concurrent;
using System.Diagnostics;
using System.Globalization;
using System.Reflection;
using System.Runtime.InteropServices;

namespace Tests;

[AttributeUsage(AttributeTargets.Method)]
sealed class TestAttribute : Attribute
{
    /// <summary>The test measures something of the whole process, so no other one runs beside it.</summary>
    public bool Alone { get; init; }

    /// <summary>The test begins before the others, so that the run does not end with a wait for it.</summary>
    public bool Slow { get; init; }
}

static class Runner
{
    static async Task<int> Main(string[] arguments)
    {
        if (Environment.GetEnvironmentVariable("WINE_WORKAROUND") is string library)
        {
            // See compat-tests/toolchain/stale_frames.c.
            NativeLibrary.Load(library);
        }
        if (arguments is [LifeTests.ExitArgument, string directory])
        {
            return await LifeTests.ExitWithWritesInFlight(directory);
        }
        if (arguments is [WebTests.StopHostArgument])
        {
            await WebTests.FailUnderAHost("--Rsl:StopHost=false").WaitAsync(TimeSpan.FromSeconds(60));
            return 42;
        }
        if (arguments is [Shutdown.CtrlCArgument, string process])
        {
            return Shutdown.SendCtrlC(uint.Parse(process, CultureInfo.InvariantCulture));
        }
        if (OperatingSystem.IsWindows())
        {
            // Windows does not tell which user calls. There, the native library sees this variable, and so do the child processes.
            Environment.SetEnvironmentVariable("RSL_TRUST_NETWORK", "on");
        }
        // Some tests block threads of the pool on purpose.
        ThreadPool.SetMinThreads(16, 16);
        ILookup<bool, MethodInfo> tests = typeof(Runner).Assembly.GetTypes()
            .SelectMany(type => type.GetMethods(BindingFlags.Static | BindingFlags.NonPublic))
            .Where(test => test.IsDefined(typeof(TestAttribute)) && (arguments.Length == 0 || arguments.Any(Name(test).Contains)))
            .OrderByDescending(test => test.GetCustomAttribute<TestAttribute>()!.Slow)
            .ToLookup(test => test.GetCustomAttribute<TestAttribute>()!.Alone);
        ConcurrentBag<bool> results = [];
        foreach (MethodInfo test in tests[true])
        {
            results.Add(await Passes(test));
        }
        await Parallel.ForEachAsync(
            tests[false], new ParallelOptions { MaxDegreeOfParallelism = 5 }, async (test, _) => results.Add(await Passes(test)));
        (int passed, int failed) = (results.Count(passes => passes), results.Count(passes => !passes));
        bool isOk = failed == 0 && passed > 0;
        Console.WriteLine($"test result: {(isOk ? "ok" : "FAILED")}. {passed} passed; {failed} failed; 0 ignored");
        return isOk ? 0 : 1;
    }

    static string Name(MethodInfo test) => $"{test.DeclaringType!.Name}.{test.Name}";

    static async Task<bool> Passes(MethodInfo test)
    {
        Stopwatch watch = Stopwatch.StartNew();
        try
        {
            await Task.Run(() => test.Invoke(null, BindingFlags.DoNotWrapExceptions, null, null, null) as Task ?? Task.CompletedTask)
                .WaitAsync(TimeSpan.FromSeconds(90));
            Console.WriteLine($"test {Name(test)} ... ok ({watch.Elapsed.TotalSeconds:F1} s)");
            return true;
        }
        catch (Exception error)
        {
            Console.WriteLine($"test {Name(test)} ... FAILED\n{error}");
            return false;
        }
    }
}

// Runs three processes of the key-value sample, and talks to them over HTTP.

using System.Diagnostics;
using System.Net;

namespace Tests;

static class SampleTests
{
    [Test(Slow = true)]
    static async Task TheSampleServesKeysAndHandsOverAtSigterm()
    {
        using Place place = new(founder: null);
        foreach (string id in new[] { "0", "1", "2" })
        {
            Replicated.InitDirectory(Path.Join(place.Path, "data", id));
        }
        int[] ports = [Place.FreePorts(), Place.FreePorts(), Place.FreePorts()];
        string[] members = [.. ports.Select((_, id) => $"--Rsl:Members:{id}={id}@127.0.0.1:{Place.FreePorts()}")];
        Process Start(int port, int id) => Process.Start(new ProcessStartInfo(
            Environment.ProcessPath!,
            [
                Path.Combine(AppContext.BaseDirectory, "KeyValue.dll"), $"--Urls=http://127.0.0.1:{port}", $"--Rsl:Id={id}", .. members,
                "--Rsl:Directory=data", "--Rsl:ElectionDelay=3 s", "--Logging:LogLevel:Microsoft.AspNetCore=Warning",
                "--Logging:LogLevel:Microsoft.Extensions=Error",
            ])
        { WorkingDirectory = place.Path, RedirectStandardOutput = true, CreateNoWindow = true })!;
        Process[] processes = [.. ports.Select(Start)];
        Task<string>[] logs = [.. processes.Select(process => process.StandardOutput.ReadToEndAsync())];
        // By default the client sends its body after a second, and then misses the refusal of a slow server.
        using HttpClient client = new(new SocketsHttpHandler { UseProxy = false, Expect100ContinueTimeout = Timeout.InfiniteTimeSpan })
        {
            Timeout = TimeSpan.FromSeconds(40),
        };
        string Url(int id, string path = "keys/colour") => $"http://127.0.0.1:{ports[id]}/{path}";
        Task Healthy(int id) => Until(() =>
            client.GetStringAsync(Url(id, "readyz")).ContinueWith(got => got.IsCompletedSuccessfully).Result);
        async Task<HttpStatusCode> PutOnce(int id, string value)
        {
            using HttpRequestMessage request = new(HttpMethod.Put, Url(id)) { Content = new StringContent(value), Headers = { { "Idempotency-Key", "k" } } };
            return (await client.SendAsync(request)).StatusCode;
        }
        try
        {
            await Task.WhenAll(Healthy(0), Healthy(1), Healthy(2));
            Equal(HttpStatusCode.NotFound, (await client.GetAsync(Url(0))).StatusCode);
            string last;
            using (StreamReader events = new(await client.GetStreamAsync(Url(0, "changes"))))
            {
                Equal("event: state", await events.ReadLineAsync());
                Equal((HttpStatusCode.Created, HttpStatusCode.Created), (await PutOnce(1, "red"), await PutOnce(2, "red")));
                Equal(HttpStatusCode.UnprocessableEntity, await PutOnce(2, "blue"));
                while (await events.ReadLineAsync() is not ("event: change" or null))
                {
                }
                Contains("\"value\":\"red\"", await events.ReadLineAsync());
                last = (await events.ReadLineAsync())!["id: ".Length..];
            }
            // Nobody writes, and the client still gets the head of the response.
            using (HttpRequestMessage resume = new(HttpMethod.Get, Url(1, "changes")) { Headers = { { "Last-Event-ID", last } } })
            using (HttpResponseMessage resumed = await client.SendAsync(resume, HttpCompletionOption.ResponseHeadersRead))
            {
                Equal("text/event-stream", resumed.Content.Headers.ContentType?.MediaType);
            }
            using (HttpRequestMessage large = new(HttpMethod.Put, Url(0)) { Content = new ByteArrayContent(new byte[40 << 20]) })
            {
                large.Headers.ExpectContinue = true;
                Equal(HttpStatusCode.RequestEntityTooLarge, (await client.SendAsync(large)).StatusCode);
            }
            foreach (var (timeout, status) in new[] { ("0", 400), ("2s", 400), ("30000", 204) })
            {
                using HttpRequestMessage timed = new(HttpMethod.Put, Url(0)) { Content = new StringContent("red"), Headers = { { "Timeout-Ms", timeout } } };
                Equal(status, (int)(await client.SendAsync(timed)).StatusCode);
            }
            Equal("red", await client.GetStringAsync(Url(2)));
            // Each member ends in turn, until one has led at its end.
            bool hasHandedOver = false;
            for (int turn = 0; !hasHandedOver; turn++)
            {
                Check(turn < 6, "a leader hands over");
                int id = turn % 3;
                await Shutdown.Request(processes[id]);
                await processes[id].WaitForExitAsync();
                Equal(0, processes[id].ExitCode);
                hasHandedOver = (await logs[id]).Split("Application is shutting down")[1].Contains("from=\"Primary\" to=\"Secondary\"");
                Equal(HttpStatusCode.NoContent, (await client.PutAsync(Url((id + 1) % 3), new StringContent($"{id}"))).StatusCode);
                processes[id] = Start(ports[id], id);
                logs[id] = processes[id].StandardOutput.ReadToEndAsync();
                await Healthy(id);
                Equal($"{id}", await client.GetStringAsync(Url(id)));
            }
            Equal(HttpStatusCode.NoContent, (await client.DeleteAsync(Url(0))).StatusCode);
            Equal(HttpStatusCode.NotFound, (await client.GetAsync(Url(1))).StatusCode);
        }
        finally
        {
            foreach (Process process in processes)
            {
                process.Kill();
                await process.WaitForExitAsync();
            }
        }
    }
}

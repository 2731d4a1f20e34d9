// Adds a member to the services of a host.

using System.Diagnostics.CodeAnalysis;
using System.Diagnostics.Metrics;
using System.Globalization;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Rsl;
using Rsl.Interop;

// Extensions of IServiceCollection are in its namespace by convention.
namespace Microsoft.Extensions.DependencyInjection;

/// <summary>
/// Adds an <see cref="IReplicated{TState}"/> with a log, metrics, and a health check that has the tag "rsl". The member starts before the
/// hosted services and the web server, and hands over and stops after them. If the member takes long to load its state, they start
/// meanwhile, and their calls wait for the member.
/// </summary>
public static class ReplicatedServices
{
    /// <summary>
    /// Adds a member with a state in memory. The container builds a state that has no constructor without parameters.
    /// <see cref="ReplicatedSettings.From(IConfiguration, IConfigurationRoot)"/> reads the configuration.
    /// </summary>
    public static IServiceCollection AddReplicated<[DynamicallyAccessedMembers(DynamicallyAccessedMemberTypes.PublicConstructors)] TState>(
        this IServiceCollection services, IConfiguration configuration)
        where TState : class, IReplicatedState =>
        typeof(TState).GetConstructor([]) is null
            ? services.AddReplicated(configuration, static provider => ActivatorUtilities.CreateInstance<TState>(provider))
            : Add<TState>(services, configuration, static (_, settings) => Application.InMemory(Activator.CreateInstance<TState>, settings, isSeparate: true));

    /// <summary>Adds a member whose state in memory comes from a factory, which must make a new and empty one each time.</summary>
    public static IServiceCollection AddReplicated<TState>(
        this IServiceCollection services, IConfiguration configuration, Func<IServiceProvider, TState> create)
        where TState : class, IReplicatedState
    {
        ArgumentNullException.ThrowIfNull(create);
        return Add<TState>(services, configuration, (provider, settings) => Application.InMemory(() => create(provider), settings));
    }

    /// <summary>Adds a member with a state on disk. The factory opens the one in the directory that it gets, which exists.</summary>
    public static IServiceCollection AddReplicatedOnDisk<TState>(
        this IServiceCollection services, IConfiguration configuration, Func<IServiceProvider, string, TState> open)
        where TState : class, IDiskState
    {
        ArgumentNullException.ThrowIfNull(open);
        return Add<TState>(services, configuration, (provider, settings) => Application.Of(store => open(provider, store), settings));
    }

    private static string NameOf(Type type) =>
        type.IsGenericType ? $"{type.Name.Split('`')[0]}<{string.Join(',', type.GenericTypeArguments.Select(NameOf))}>" : type.Name;

    /// <summary>
    /// Finds the root of a configuration section, which has no reference to it. The host's root is used if it has an equal section.
    /// </summary>
    private static IConfigurationRoot? RootOf(IConfiguration configuration, IServiceProvider provider) =>
        configuration is IConfigurationSection section && provider.GetService<IConfiguration>() is IConfigurationRoot root
            && root.GetSection(section.Path).AsEnumerable().SequenceEqual(section.AsEnumerable())
            ? root
            : configuration as IConfigurationRoot;

    /// <summary>Reads "on" or "off" in the forms that the library accepts. Returns null for any other text.</summary>
    private static bool? ParseSwitch(string? text) => text?.Trim().ToUpperInvariant() switch
    {
        "ON" or "TRUE" or "YES" => true,
        "OFF" or "FALSE" or "NO" => false,
        string digits when long.TryParse(digits, CultureInfo.InvariantCulture, out long number) => number != 0,
        _ => null,
    };

    private static IServiceCollection Add<TState>(
        IServiceCollection services, IConfiguration configuration, Func<IServiceProvider, ReplicatedSettings, Application> application)
    {
        ArgumentNullException.ThrowIfNull(configuration);
        if (services.Any(service => service.ServiceType == typeof(HostedMember<TState>)))
        {
            throw new InvalidOperationException($"The host has a member for {typeof(TState).Name} already.");
        }
        services.AddSingleton(provider =>
        {
            ReplicatedSettings settings = ReplicatedSettings.From(configuration, RootOf(configuration, provider));
            (settings.LoggerFactory, settings.MeterFactory) = (provider.GetService<ILoggerFactory>(), provider.GetService<IMeterFactory>());
            IHostApplicationLifetime? lifetime = provider.GetService<IHostApplicationLifetime>();
            // The variable overrides the configuration, as it does in the library, which also reports wrong values.
            bool ignoresEnvironment = ParseSwitch(settings["IgnoreEnvironment"]) is true
                || ParseSwitch(Environment.GetEnvironmentVariable("RSL_IGNORE_ENVIRONMENT")) is true;
            string? variable = ignoresEnvironment ? null : Environment.GetEnvironmentVariable("RSL_STOP_HOST");
            bool stopsHost = ParseSwitch(variable) ?? ParseSwitch(settings["StopHost"]) ?? false;
            IHostApplicationLifetime? host = stopsHost ? lifetime : null;
            if (host is not null)
            {
                // The library would end the process at once, whereas the host shuts down gracefully.
                settings["binding_stops_host"] = "on";
            }
            CancellationToken stopping = lifetime?.ApplicationStopping ?? default;
            return new HostedMember<TState>(new(application(provider, settings)) { HostStopping = stopping }, settings, host, provider);
        });
        services.AddSingleton<IReplicated<TState>>(static provider => provider.GetRequiredService<HostedMember<TState>>().Replica);
        services.AddSingleton<IHostedService>(static provider => provider.GetRequiredService<HostedMember<TState>>());
        services.AddHealthChecks().Add(new HealthCheckRegistration(
            $"rsl:{NameOf(typeof(TState))}", static provider => provider.GetRequiredService<HostedMember<TState>>(), null, ["rsl"]));
        return services;
    }
}

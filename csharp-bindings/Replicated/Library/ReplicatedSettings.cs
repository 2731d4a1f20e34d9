// The settings of a member, and how a configuration becomes them.

using System.Diagnostics.Metrics;
using System.Text.RegularExpressions;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Logging;

namespace Rsl;

/// <summary>The settings of a member. The library checks them at the start, and variables such as RSL_ELECTION_DELAY override them.</summary>
public sealed partial class ReplicatedSettings
{
    /// <summary>
    /// The settings by their normalized names. Name is passed to the library, and Written is the user's spelling for error messages.
    /// </summary>
    private readonly OrderedDictionary<string, (string Name, string Written, string Value)> entries = [];
    private string? section;
    private IConfigurationProvider[] sources = [];

    /// <summary>Where the member keeps its files.</summary>
    public string? Directory { get => this[nameof(Directory)]; set => this[nameof(Directory)] = value; }

    /// <summary>Which member this is.</summary>
    public string? Id { get => this[nameof(Id)]; set => this[nameof(Id)] = value; }

    /// <summary>The founders of the set, as in "1@host:4000,2@other:4000,3@small:4000/#witness". A member also uses the next port.</summary>
    public string? Members { get => this[nameof(Members)]; set => this[nameof(Members)] = value; }

    /// <summary>In place of <see cref="Members"/>: the HOST:PORT of a member that is added to a running set.</summary>
    public string? Address { get => this[nameof(Address)]; set => this[nameof(Address)] = value; }

    /// <summary>Where clients reach this member. The others name it while this one leads.</summary>
    public string? ClientAddress { get => this[nameof(ClientAddress)]; set => this[nameof(ClientAddress)] = value; }

    /// <summary>Receives the diagnostic log, in the category "Rsl". Without it, warnings go to standard error.</summary>
    public ILoggerFactory? LoggerFactory { get; set; }

    /// <summary>Makes the meter. Without it, the member has one of its own.</summary>
    public IMeterFactory? MeterFactory { get; set; }

    /// <summary>Any setting, such as ["ElectionDelay"] = "3 s". Letter case, - and _ in the name do not count. Null removes it.</summary>
    public string? this[string name]
    {
        get => entries.TryGetValue(Normalize(name), out var entry) ? entry.Value : null;
        set => Set(name, name, value);
    }

    /// <summary>
    /// Reads a section. Nested keys are joined, so Tls:Thumbprints is TlsThumbprints. An array is a list. Members may also be objects
    /// with an Id and an Address, or a map from ids to addresses.
    /// </summary>
    /// <exception cref="ReplicatedException">A key has a shape that no setting has, or two keys name one setting.</exception>
    public static ReplicatedSettings From(IConfiguration configuration) => From(configuration, configuration as IConfigurationRoot);

    /// <summary>Reads a section of this root. An array in a later source replaces an earlier one, where .NET would merge them by index.</summary>
    /// <exception cref="ReplicatedException">A key has a shape that no setting has, or two keys name one setting.</exception>
    public static ReplicatedSettings From(IConfiguration configuration, IConfigurationRoot? root)
    {
        ArgumentNullException.ThrowIfNull(configuration);
        ReplicatedSettings settings = new() { section = (configuration as IConfigurationSection)?.Path };
        settings.sources = [.. root?.Providers ?? []];
        settings.Read(configuration, "");
        return settings;
    }

    /// <summary>Returns the settings as an array of alternating names and values.</summary>
    internal string[] Pairs() =>
        [.. entries.Values.SelectMany(entry => $"{entry.Name}{entry.Value}".Contains('\0')
            ? throw SettingError(entry.Written, "it has a NUL character")
            : new[] { entry.Name, entry.Value })];

    /// <summary>Puts the names that the user wrote into an error of the library.</summary>
    internal string AsWritten(string why)
    {
        bool isNamed = false;
        string text = Words().Replace(why, word =>
        {
            // The library has its own names in errors about two settings. Words such as "id" are also plain English.
            bool isName = entries.TryGetValue(Normalize(word.Value), out var entry)
                && (word.Value.Contains('_') || (!isNamed && word.Value == entry.Name));
            isNamed |= isName;
            return isName ? entry.Written : word.Value;
        });
        return isNamed || section is null ? text : $"{text} (in the section \"{section}\" of the configuration)";
    }

    // The library quotes a name that it does not know, which may have any characters.
    [GeneratedRegex("""(?<=setting ")[^"]+(?=")|[\w-]+""")]
    private static partial Regex Words();

    private static string Normalize(string name) => string.Concat(name.Trim().Where(letter => letter is not ('-' or '_'))).ToLowerInvariant();

    private static ReplicatedException SettingError(string name, string why) => new(Failure.WrongSetting, isNotExecuted: true, $"{name}: {why}");

    private static IConfigurationSection[] Children(IConfigurationSection key)
    {
        IConfigurationSection[] children = [.. key.GetChildren()];
        // A section does not tell which of its sources is the later one.
        return children.Length > 0 && !string.IsNullOrEmpty(key.Value)
            ? throw SettingError(key.Path, $"it has a value, and also entries such as {children[0].Path}; use one form in all sources")
            : children;
    }

    private static string? ListEntry(IConfigurationSection item) =>
        Children(item).Length == 0 ? item.Value : throw SettingError(item.Path, "an entry of this list must be a single value");

    private static string? Founder(IConfigurationSection item, bool isArray)
    {
        IConfigurationSection[] parts = Children(item);
        if (parts.Length == 0)
        {
            // The indexes of an array are not ids. They begin at 0, and the user has not written them.
            return isArray || string.IsNullOrEmpty(item.Value) || item.Value.Contains('@') ? item.Value : $"{item.Key}@{item.Value}";
        }
        if (parts.FirstOrDefault(part => Normalize(part.Key) is not ("id" or "address")) is IConfigurationSection other)
        {
            throw SettingError(other.Path, "a member has only an Id and an Address");
        }
        return (item["Id"] ?? (isArray ? null : item.Key), item["Address"]) is (string id, string address)
            ? $"{id}@{address}"
            : throw SettingError(item.Path, "a member needs an Id and an Address");
    }

    /// <summary>
    /// Returns the items from the last source that has the whole first entry, and from later sources. Otherwise the members or subjects of
    /// an earlier source would remain.
    /// </summary>
    private IEnumerable<IConfigurationSection> NewestArray(IConfigurationSection[] items)
    {
        static IEnumerable<bool> Parts(IConfigurationProvider source, IConfigurationSection item) =>
            item.GetChildren().DefaultIfEmpty(item).Select(part => source.TryGet(part.Path, out string? value) && value == part.Value);
        int newest = Array.FindLastIndex(sources, source => Parts(source, items[0]).All(isThere => isThere));
        return newest < 0 ? items : items.Where(item => sources[newest..].Any(source => Parts(source, item).Contains(true)));
    }

    private void Read(IConfiguration parent, string prefix)
    {
        foreach (IConfigurationSection key in parent.GetChildren())
        {
            (string name, IConfigurationSection[] items) = (prefix + key.Key, Children(key));
            bool isList = items.All(item => item.Key.All(char.IsAsciiDigit)), isMembers = Normalize(name) == "members";
            if (!isList && !isMembers)
            {
                Read(key, name + "_");
                continue;
            }
            if (entries.TryGetValue(Normalize(name), out var earlier))
            {
                throw SettingError(key.Path, $"{earlier.Written} is the same setting; use one spelling in all sources");
            }
            bool isArray = isList && items.Any(item => item.Key == "0");
            IEnumerable<string?> values = (isArray ? NewestArray(items) : items).Select(item => isMembers ? Founder(item, isArray) : ListEntry(item));
            Set(name, key.Path, items.Length == 0 ? key.Value : string.Join(',', values.Where(value => !string.IsNullOrEmpty(value))));
        }
    }

    private void Set(string name, string written, string? value)
    {
        entries.Remove(Normalize(name));
        if (value is not null)
        {
            entries.Add(Normalize(name), (name, written, value));
        }
    }
}

// .NET Framework 4.0 and .NET Standard 2.0 lack these attributes. Compilers and the trimmer recognize them by name, so this
// assembly can declare its own.
namespace System.Diagnostics.CodeAnalysis
{
    /// <summary>The input may be null, although its type is not nullable.</summary>
    [AttributeUsage(AttributeTargets.Parameter | AttributeTargets.Property)]
    internal sealed class AllowNullAttribute : Attribute
    {
    }

    /// <summary>The output may be null, although its type is not nullable.</summary>
    [AttributeUsage(AttributeTargets.Property | AttributeTargets.ReturnValue)]
    internal sealed class MaybeNullAttribute : Attribute
    {
    }

    /// <summary>Silences a warning of the trimmer.</summary>
    [AttributeUsage(AttributeTargets.Method)]
    internal sealed class UnconditionalSuppressMessageAttribute : Attribute
    {
        internal UnconditionalSuppressMessageAttribute(string category, string checkId)
        {
            Category = category;
            CheckId = checkId;
        }

        public string Category { get; private set; }

        public string CheckId { get; private set; }

        public string Justification { get; set; }
    }
}

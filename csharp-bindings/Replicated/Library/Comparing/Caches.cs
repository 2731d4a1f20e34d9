// Runs the methods of a decoded object that may fill its lazy caches [V7-60].

using System.Reflection;
using System.Runtime.CompilerServices;
using Rsl.Saving;

namespace Rsl.Comparing;

internal static class Caches
{
    /// <summary>Returns groups of methods. The public getters come first and alone, because they are what an encoding runs.</summary>
    internal static MethodInfo[][] FillersOf(Type type)
    {
        List<MethodInfo> all = [];
        for (Type? owner = type; owner is not null && owner != typeof(object) && owner != typeof(ValueType); owner = owner.BaseType)
        {
            all.AddRange(owner.GetMethods(Shape.Declared).Where(MayFill));
        }
        static bool IsPublicGetter(MethodInfo method) => method is { IsPublic: true, IsSpecialName: true };
        MethodInfo[][] groups = [[.. all.Where(IsPublicGetter)], [.. all.Where(method => !IsPublicGetter(method))]];
        return Array.FindAll(groups, group => group.Length > 0);
    }

    internal static void Fill(object decoded, MethodInfo[] fillers)
    {
        foreach (MethodInfo filler in fillers)
        {
            try
            {
                filler.Invoke(decoded, null);
            }
            catch (Exception error) when (error is TargetInvocationException or NotSupportedException)
            {
                // A getter may refuse some states, and reflection cannot call one that returns a span.
            }
        }
    }

    /// <summary>What the compiler has written fills nothing, and the hash of a record would never end at a cycle.</summary>
    private static bool MayFill(MethodInfo method)
    {
        if (method.IsAbstract || method.IsGenericMethod || method.GetParameters().Length > 0 || method.IsDefined(typeof(CompilerGeneratedAttribute)))
        {
            return false;
        }
        // A getter of .NET may block, as that of a task's result does. An IPAddress keeps its text.
        return Shape.IsOfPlatform(method.DeclaringType!)
            ? method.Name is nameof(GetHashCode) or nameof(ToString) || (method.Name == "get_Value" && method.DeclaringType!.Name == typeof(Lazy<>).Name)
            : method.Name == nameof(GetHashCode) || (method.IsSpecialName && method.ReturnType != typeof(void));
    }
}

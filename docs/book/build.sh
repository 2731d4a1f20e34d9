#!/bin/sh
# Builds the manual as a book in target/book, with the reference of C, C++ and C# below api/. Needs mdBook 0.5 and Doxygen.
set -eu
cd "$(dirname "$0")/../.."
for tool in mdbook doxygen; do
    command -v $tool >/dev/null || { echo "$0: $tool is not installed" >&2; exit 1; }
done

# The pages keep their places, so that the links of the repository work in the book too.
stage=target/book-source
pages=$stage/pages
rm -rf $stage
mkdir -p $pages
cp docs/book/book.toml docs/book/book.css $stage
cp -R README.md CHANGELOG.md CONTRIBUTING.md docs $pages
for page in README.md csharp-bindings/README.md csharp-bindings/Replicated/README.md migration/benches/peers/README.md docs/*.md docs/*/*.md; do
    grep -o ']([^)#]*' "$page" | sed "s,^](,$(dirname "$page")/,"
done | sort -u | while read -r file; do
    if [ -f "$file" ]; then
        mkdir -p "$pages/$(dirname "$file")"
        cp "$file" "$pages/$file"
    fi
done

chapters() {
    for page in docs/"$1"/*.md; do
        [ "$page" = "docs/$1/README.md" ] || echo "  - [$(basename "$page" .md)]($page)"
    done
}
sed 's,](,](docs/,; s,docs/\.\./,,' docs/SUMMARY.md | while IFS= read -r line; do
    echo "$line"
    case $line in
    *adr/README.md*) chapters adr ;;
    *spec/README.md*) chapters spec ;;
    *csharp-bindings/README.md*) echo '- [API of C, C++ and C#](api.md)' ;;
    esac
done >$pages/SUMMARY.md
printf '\n[All pages](docs/SUMMARY.md)\n[Benchmarks](migration/benches/peers/README.md)\n' >>$pages/SUMMARY.md
cat >$pages/api.md <<PAGE
# API of C, C++ and C#

- [C](api/rsl__c_8h.html)
- [C++](api/namespaceRSLib.html)
- [C#](api/namespaceManagedRSLib.html)
PAGE

mdbook build $stage --dest-dir "$PWD/target/book"
doxygen docs/book/Doxyfile
echo "open target/book/index.html"

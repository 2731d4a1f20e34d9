// Stands for the standard headers of Microsoft's compiler, which cannot be had here: declarations as the C++ headers and the
// programs in cpp/services use them. Enough to check them (clang -fsyntax-only); nothing is defined.
#ifndef STL_H
#define STL_H

#include <limits.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

extern "C" {
struct FILE;
typedef unsigned short wint_t;
int __cdecl isdigit(int character);
int __cdecl toupper(int character);
int __cdecl printf(const char* format, ...);
int __cdecl puts(const char* text);
int __cdecl snprintf(char* buffer, size_t size, const char* format, ...);
int __cdecl sprintf(char* buffer, const char* format, ...);
int __cdecl vprintf(const char* format, va_list arguments);
int __cdecl atoi(const char* text);
unsigned long long __cdecl strtoull(const char* text, char** end, int base);
void* __cdecl malloc(size_t size);
void __cdecl free(void* memory);
__declspec(noreturn) void __cdecl abort();
int __cdecl memcmp(const void* left, const void* right, size_t size);
void* __cdecl memcpy(void* to, const void* from, size_t size);
void* __cdecl memmove(void* to, const void* from, size_t size);
void* __cdecl memset(void* to, int value, size_t size);
int __cdecl strcmp(const char* left, const char* right);
int __cdecl strncmp(const char* left, const char* right, size_t size);
size_t __cdecl strlen(const char* text);
size_t __cdecl wcslen(const wchar_t* text);
}

inline void* __cdecl operator new(size_t, void* place) noexcept { return place; }

#pragma pack(push, 8)
namespace std {

using ::ptrdiff_t;
using ::size_t;

template <typename T, typename U>
struct is_same {
    static constexpr bool value = false;
};
template <typename T>
struct is_same<T, T> {
    static constexpr bool value = true;
};
template <bool Condition, typename T = void>
struct enable_if {};
template <typename T>
struct enable_if<true, T> {
    typedef T type;
};

template <typename T>
void swap(T& left, T& right);
template <typename T, typename U>
struct pair {
    pair();
    pair(const T& left, const U& right);
    T first;
    U second;
};
template <typename T, typename U>
pair<T, U> make_pair(T first, U second);

template <typename T>
class numeric_limits {
public:
    static constexpr T(max)() { return T(); }
    static constexpr T(min)() { return T(); }
};

class exception {
public:
    virtual ~exception() {}
    virtual const char* what() const { return ""; }
};
class exception_ptr {
public:
    exception_ptr() noexcept;
    exception_ptr(const exception_ptr& other) noexcept;
    exception_ptr& operator=(const exception_ptr& other) noexcept;
    explicit operator bool() const noexcept;
};
exception_ptr current_exception() noexcept;
[[noreturn]] void rethrow_exception(exception_ptr thrown);
class bad_alloc : public exception {};
class runtime_error : public exception {
public:
    explicit runtime_error(const char* what);
};

template <typename C>
class basic_string {
public:
    basic_string();
    basic_string(const C* text);
    basic_string(const C* text, size_t length);
    basic_string(const basic_string&);
    basic_string(basic_string&&) noexcept;
    ~basic_string();
    basic_string& operator=(const basic_string&);
    basic_string& operator+=(const C* text);
    C& operator[](size_t index);
    const C* c_str() const;
    size_t size() const;
    bool empty() const;
    basic_string substr(size_t from, size_t count) const;

private:
    C* m_text;
};
template <typename C>
basic_string<C> operator+(const basic_string<C>& left, const basic_string<C>& right);
template <typename C>
basic_string<C> operator+(const basic_string<C>& left, const C* right);
template <typename C>
bool operator==(const basic_string<C>& left, const C* right);
typedef basic_string<char> string;
typedef basic_string<wchar_t> wstring;

template <typename T>
class vector {
public:
    typedef T* iterator;
    typedef const T* const_iterator;
    vector();
    explicit vector(size_t count);
    vector(const vector&);
    vector(vector&&) noexcept;
    ~vector();
    vector& operator=(const vector&);
    T& operator[](size_t index);
    const T& operator[](size_t index) const;
    T* data();
    const T* data() const;
    iterator begin();
    const_iterator begin() const;
    const_iterator end() const;
    size_t size() const;
    bool empty() const;
    void assign(const T* from, const T* to);
    void clear();
    T& back();
    size_t capacity() const;
    void reserve(size_t count);
    void emplace_back();
    void insert(const_iterator at, const T* from, const T* to);
    void erase(const_iterator at);
    void erase(const_iterator from, const_iterator to);
    void push_back(const T& value);
    void resize(size_t count);
    void swap(vector& other);

private:
    T* m_data;
};

} // namespace std
#pragma pack(pop)

#endif

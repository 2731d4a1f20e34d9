// Replicated for C++17 and later: a plain class becomes a replicated service. It is header-only over rsl_replicated_c.h.
//
// Begin at class Replicated, in rsl_replicated/replica.h.
// docs/SERVICES.md is the guide, and docs/FFI.md lists the members that a state may have.
// Include only this header, because the names of its parts may change.
#ifndef RSL_REPLICATED_H_
#define RSL_REPLICATED_H_

#if __cplusplus < 201703L && !(defined(_MSVC_LANG) && _MSVC_LANG >= 201703L)
#error "rsl_replicated.h needs C++17 or later"
#endif
#if !defined(__cpp_exceptions) && !defined(_CPPUNWIND)
#error "rsl_replicated.h needs exceptions"
#endif

#include "rsl_replicated/values.h"
#include "rsl_replicated/errors.h"
#include "rsl_replicated/serialize.h"
#include "rsl_replicated/codec.h"
#include "rsl_replicated/fields.h"
#include "rsl_replicated/omissions.h"
#include "rsl_replicated/settings.h"
#include "rsl_replicated/boundary.h"
#include "rsl_replicated/calls.h"
#include "rsl_replicated/saved_copy.h"
#include "rsl_replicated/application.h"
#include "rsl_replicated/replica.h"
#include "rsl_replicated/testing.h"

#endif

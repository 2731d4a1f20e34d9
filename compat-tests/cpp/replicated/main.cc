// Runs one test of rsl_replicated.h: main TEST DIRECTORY PORT PORT PORT. It also shows that the header compiles beside the legacy one.
#ifdef _WIN32
#include <windows.h>
#endif
#include <rsl.h>

#include "bad_input.h"
#include "calls.h"
#include "copies.h"
#include "daemon.h"
#include "field_lists.h"
#include "layouts.h"
#include "sets.h"
#include "types.h"
#include "upgrades.h"
#include "web.h"

using namespace RSLib;

int main(int count, char** words) {
    const std::pair<std::string_view, void (*)()> tests[] = {
        {"formats", formats}, {"starts", starts},   {"commands", commands}, {"exceptions", exceptions}, {"results", results},
        {"stopped", stopped}, {"writes", writes},   {"stream", stream},     {"versions", versions},     {"destruction", destruction},
        {"members", members}, {"backups", backups}, {"on_disk", on_disk},   {"shake", shake},           {"builds", builds},
        {"upgrades", upgrades}, {"copies", copies}, {"slow_reads", slow_reads}, {"end_comes_last", end_comes_last},
        {"end_follows_reads", end_follows_reads}, {"held_upgrade", held_upgrade}, {"witness", witness},
        {"mistakes", mistakes}, {"web", web}, {"types", types}, {"kept", kept_directories}, {"deep", deepest_state},
        {"field_lists", field_lists}, {"layouts", layouts}, {"time", advanced_time},
#ifdef __linux__
        {"daemon", in_a_daemon},
#endif
#ifdef __cpp_impl_coroutine
        {"coroutines", coroutines},
#endif
    };
    CHECK(count == 6);
    scratch = words[2];
    ports.assign(words + 3, words + count);
    for (const auto& [name, test] : tests) {
        if (name != words[1]) continue;
        test();
        std::puts("done");
    }
}

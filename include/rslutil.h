// Tools for checkpoint files, as in the legacy rslutil.h.
#ifndef RSL_RSLUTIL_H_
#define RSL_RSLUTIL_H_

#include "rsl.h"

#include "rsl_names.h"
#pragma pack(push, 8)

namespace RSLib {

// Writes the state of a checkpoint that RSLCheckpointUtility makes.
class IRSLCheckpointCreator {
public:
    virtual void SaveState(RSLCheckpointStreamWriter* writer) = 0;
};

class RSLCheckpointUtility {
public:
    // Writes <directory>/<lastSequenceNumber>.codex. Members may be NULL in versions 1 and 2. Wrong arguments are logged
    // and nothing is written; a failing disk ends the process, because there is no result to say so. An exception of
    // the creator reaches the caller, and nothing is written.
    static void SaveCheckpoint(char* directoryName, RSLProtocolVersion version, unsigned long long lastSequenceNumber,
                               unsigned int configurationNumber, RSLMemberSet* memberSet,
                               IRSLCheckpointCreator* checkpointCreator) {
        if (checkpointCreator == NULL) {
            rsl_log(4, "SaveCheckpoint: no creator");
            return;
        }
        std::vector<rsl_node> nodes;
        rsl_member_view view;
        if (memberSet != NULL) {
            view = memberSet->RslView_(nodes);
        }
        const RslDetail_::Text directory(directoryName);
        RslSave_ save = {checkpointCreator, std::exception_ptr()};
        const rsl_status status = rsl_checkpoint_save(directory.Get(), version, lastSequenceNumber, configurationNumber,
                                                      memberSet == NULL ? NULL : &view, RslOnSave_, &save);
        if (save.m_thrown) {
            std::rethrow_exception(save.m_thrown);
        } else if (status == RSL_E_IO) {
            rsl_fatal("SaveCheckpoint: writing the checkpoint failed");
        } else if (status != RSL_OK) {
            rsl_log(4, "SaveCheckpoint: the arguments cannot be used");
        }
    }

    // Replaces the members in a file of version 3 or later.
    static bool ChangeReplicaSet(const char* fileName, const RSLMemberSet* memberSet) {
        return RslSetMembers_(fileName, 0, memberSet);
    }

    static bool MigrateToVersion3(const char* fileName, const RSLMemberSet* memberSet) {
        return RslSetMembers_(fileName, 3, memberSet);
    }

    static bool MigrateToVersion4(const char* fileName, const RSLMemberSet* memberSet) {
        return RslSetMembers_(fileName, 4, memberSet);
    }

    // The members in a file of version 3 or later.
    static bool GetReplicaSet(const char* fileName, RSLMemberSet* memberSet) {
        const RslDetail_::Text path(fileName);
        rsl_member_set* set = NULL;
        if (memberSet == NULL || rsl_checkpoint_get_members(path.Get(), &set) != RSL_OK) {
            return false;
        }
        memberSet->RslTake_(set);
        return true;
    }

    // The path of the newest checkpoint; a Win32 error number.
    static DWORD GetLatestCheckpoint(const char* directoryName, char* buffer, size_t size) {
        const RslDetail_::Text directory(directoryName);
#ifdef _WIN32
        std::vector<char> found(directory.Get() == NULL ? 1 : strlen(directory.Get()) + 32);
        const DWORD error = rsl_checkpoint_latest(directory.Get(), buffer == NULL ? NULL : found.data(), found.size());
        if (error != NO_ERROR) {
            return error;
        }
        const std::string path = RslDetail_::FromUtf8(found.data());
        if (path.empty()) {
            return ERROR_INVALID_PARAMETER;
        }
        snprintf(buffer, size, "%s", path.c_str());
        return path.size() < size ? NO_ERROR : ERROR_INSUFFICIENT_BUFFER;
#else
        return rsl_checkpoint_latest(directory.Get(), buffer, size);
#endif
    }

private:
    RSLCheckpointUtility() = delete;

    static bool RslSetMembers_(const char* fileName, int version, const RSLMemberSet* memberSet) {
        if (memberSet == NULL) {
            return false;
        }
        const RslDetail_::Text path(fileName);
        std::vector<rsl_node> nodes;
        const rsl_member_view view = memberSet->RslView_(nodes);
        return rsl_checkpoint_set_members(path.Get(), version, &view) == RSL_OK;
    }

    struct RslSave_ {
        IRSLCheckpointCreator* m_creator;
        std::exception_ptr m_thrown;
    };

    static void RSL_CALL RslOnSave_(void* ctx, rsl_writer* writer) {
        RslSave_* save = static_cast<RslSave_*>(ctx);
        RSL_TRY_ {
            RSLCheckpointStreamWriter stream(writer, false);
            save->m_creator->SaveState(&stream);
        }
        RSL_CATCH_ALL_ {
            save->m_thrown = std::current_exception();
            rsl_writer_abandon(writer);
        }
    }
};

} // namespace RSLib

#pragma pack(pop)
#include "rsl_names.h"

#endif

// A service with the names of RSLib::Extensions, which RSL_NO_EXTENSIONS leaves to it.
#define RSL_NO_EXTENSIONS
#include <rsl.h>

#include "service.h"

namespace Extensions {
int Count() { return 1; }
}
enum Codes { RSLQueueFull, RSLNotForwarded };

using namespace RSLib;

struct Configurable {
    void SetOptions(int) {}
    void SetRSLSetting() {}
    void ForwardRSLRequest(int) {}
    int GetEngineStatus() { return RSLQueueFull; }
};
class Service : public RSLStateMachine, public Configurable {
public:
    CALLBACKS
    int Go() {
        SetOptions(Extensions::Count());
        SetRSLSetting();
        ForwardRSLRequest(RSLNotForwarded);
        return GetEngineStatus();
    }
};
Service service;

// Checkpoint streams over several blocks, and over plain files: short reads, seeks, skips, damage, rewriting.
#include "rslutil.h"

#include "check.h"

using namespace RSLib;

static const unsigned long Block = 4194304 - 8;

static unsigned char ByteAt(unsigned long long at) { return static_cast<unsigned char>(at * 7 + at / Block); }

class Creator : public IRSLCheckpointCreator {
public:
    explicit Creator(unsigned long long bytes) : size(bytes) {}
    unsigned long long size;
    void SaveState(RSLCheckpointStreamWriter* writer) {
        std::vector<unsigned char> piece;
        for (unsigned long long at = 0; at < size; at += piece.size()) {
            piece.resize(static_cast<size_t>(size - at < 100000 ? size - at : 100000));
            for (size_t i = 0; i < piece.size(); i++) {
                piece[i] = ByteAt(at + i);
            }
            CHECK(writer->Write(piece.data(), static_cast<unsigned long>(piece.size())) == NO_ERROR);
        }
    }
};

static std::string Make(const std::string& directory, RSLProtocolVersion version, unsigned long long seq, unsigned long long size) {
    std::string dir = directory;
    RSLNodeCollection nodes;
    RSLNode node;
    node.SetMemberIdAsUInt64(1);
    node.m_rslPort = 1;
    nodes.Append(node);
    RSLMemberSet set(nodes, NULL, 0);
    Creator creator(size);
    RSLCheckpointUtility::SaveCheckpoint(&dir[0], version, seq, 1, &set, &creator);
    return directory + "/" + std::to_string(seq) + ".codex";
}

// What holds for every file: offsets, the end, reading on after a seek.
static void Offsets(const std::string& file, unsigned long long size, bool plain = false) {
    RSLCheckpointStreamReader reader;
    CHECK(reader.Init(file.c_str()) == NO_ERROR && reader.Size() == size && file == reader.GetFileName());
    const unsigned long long offsets[] = {0, 1, Block - 1, Block, Block + 1, size - 1, 5};
    for (size_t i = 0; i < sizeof offsets / sizeof *offsets; i++) {
        unsigned char byte = 0;
        unsigned long got = 0;
        CHECK(reader.Seek(offsets[i]) == NO_ERROR && reader.GetData(&byte, 1, &got) == NO_ERROR);
        CHECK(got == 1 && byte == ByteAt(offsets[i]));
        CHECK(reader.Seek(0) == NO_ERROR);
        CHECK(reader.Skip(static_cast<unsigned long>(offsets[i])) == NO_ERROR && reader.GetData(&byte, 1, NULL) == NO_ERROR);
        CHECK(byte == ByteAt(offsets[i]));
    }
    void* data = &reader;
    CHECK(reader.Seek(size) == NO_ERROR && reader.GetDataPointer(&data, 1, NULL) == ERROR_HANDLE_EOF && data == &reader);
    unsigned long last = 77;
    DWORD lastCopied = 77;
    CHECK(reader.GetDataPointer(&data, 1, &last) == ERROR_HANDLE_EOF && last == 0 && data == &reader);
    CHECK(reader.GetData(&data, 1, &lastCopied) == ERROR_HANDLE_EOF && lastCopied == 0);
    last = 77;
    // A file without blocks reads nothing also at its end, and without a count it gives all or nothing.
    CHECK(reader.GetDataPointer(&data, 0, &last) == (plain ? NO_ERROR : ERROR_HANDLE_EOF) && last == 0);
    CHECK(reader.GetData(&data, 0, &last) == (plain ? NO_ERROR : ERROR_HANDLE_EOF));
    CHECK(reader.Seek(size - 2) == NO_ERROR && reader.GetDataPointer(&data, 3, NULL) == (plain ? ERROR_HANDLE_EOF : NO_ERROR));
    CHECK(reader.Seek(size + 1) == ERROR_HANDLE_EOF && reader.GetDataPointer(&data, 1, NULL) == ERROR_HANDLE_EOF);
    CHECK(reader.Seek(~0ull) == ERROR_HANDLE_EOF && reader.Skip(0) == NO_ERROR && reader.Skip(1) == ERROR_HANDLE_EOF);
    CHECK(reader.Seek(size - 2) == NO_ERROR && reader.Skip(3) == ERROR_HANDLE_EOF);
    CHECK(reader.Seek(0) == NO_ERROR && reader.GetDataPointer(&data, 0, NULL) == NO_ERROR);
}

static unsigned char* Point(RSLCheckpointStreamReader& reader, unsigned long length) {
    void* data = NULL;
    unsigned long got = 0;
    CHECK(reader.GetDataPointer(&data, length, &got) == NO_ERROR && got == length);
    return static_cast<unsigned char*>(data);
}

// Pointers into one block are adjacent and writable, and stay valid over copies, skips, seeks and the end.
static void PointersInABlock(const std::string& file) {
    RSLCheckpointStreamReader reader;
    CHECK(reader.Init(file.c_str()) == NO_ERROR && reader.Skip(Block) == NO_ERROR);
    unsigned char* first = Point(reader, 5);
    CHECK(reinterpret_cast<size_t>(first) % 16 == 0 && Point(reader, 6) == first + 5);
    unsigned char byte = 0;
    CHECK(reader.GetData(&byte, 1, NULL) == NO_ERROR && reader.Skip(100) == NO_ERROR && Point(reader, 1) == first + 112);
    first[1] ^= 1;
    for (unsigned long back = 1; back < 20; back++) {
        CHECK(reader.Seek(2 * Block - back) == NO_ERROR && Point(reader, back) == first + Block - back);
        CHECK(reader.GetData(&byte, 1, NULL) == ERROR_HANDLE_EOF);
    }
    CHECK(first[0] == ByteAt(Block) && first[1] == (ByteAt(Block + 1) ^ 1) && first[10] == ByteAt(Block + 10));
    // A block that was left comes from the file again.
    CHECK(reader.Seek(0) == NO_ERROR && reader.Seek(Block) == NO_ERROR && Point(reader, 2)[1] == ByteAt(Block + 1));
}

// No small read is short, and the pointers of the last 16 MiB stay valid. A large read does not take all the state.
static void PointersWithoutBlocks(const std::string& file, unsigned long size) {
    const unsigned long step = 60001, kept = 4 * Block / step;
    RSLCheckpointStreamReader reader;
    CHECK(reader.Init(file.c_str()) == NO_ERROR);
    std::vector<unsigned char*> pointers;
    for (unsigned long i = 0; i < size / step; i++) {
        pointers.push_back(Point(reader, step));
        const unsigned long oldest = i < kept ? 0 : i - kept;
        CHECK(pointers[i][step - 1] == ByteAt((i + 1) * step - 1) && pointers[oldest][3] == ByteAt(oldest * step + 3));
    }
    void* data = NULL;
    unsigned long got = 0;
    CHECK(reader.Seek(0) == NO_ERROR && reader.GetDataPointer(&data, 0xffffffffUL, &got) == NO_ERROR && got == 4 << 20);
}

static void Flip(const std::string& file, long offset) {
    FILE* f = fopen(file.c_str(), "r+b");
    CHECK(f != NULL && fseek(f, offset, SEEK_SET) == 0);
    const int byte = fgetc(f);
    CHECK(fseek(f, offset, SEEK_SET) == 0 && fputc(byte ^ 1, f) != EOF && fclose(f) == 0);
}

int main(int argc, char** argv) {
    CHECK(argc == 2 && RSLInit(NULL));
    const std::string directory = argv[1];
    // Two whole blocks: as observed, each read gives one.
    const std::string two = Make(directory, RSLProtocolVersion_4, 1, 2 * Block);
    RSLCheckpointStreamReader reader;
    CHECK(reader.Init(two.c_str()) == NO_ERROR && reader.Size() == 8388592);
    void* data = NULL;
    unsigned long got = 0;
    std::vector<unsigned char> buffer(10 << 20);
    for (int i = 0; i < 2; i++) {
        CHECK(reader.GetDataPointer(&data, 10 << 20, &got) == NO_ERROR && got == Block);
        CHECK(static_cast<unsigned char*>(data)[0] == ByteAt(static_cast<unsigned long long>(i) * Block));
    }
    CHECK(reader.GetDataPointer(&data, 10 << 20, &got) == ERROR_HANDLE_EOF);
    CHECK(reader.Seek(Block - 10) == NO_ERROR && reader.GetData(buffer.data(), 10 << 20, &got) == NO_ERROR && got == 10);
    CHECK(reader.GetData(buffer.data(), 10 << 20, &got) == NO_ERROR && got == Block && buffer[0] == ByteAt(Block));
    Offsets(two, 2 * Block);
    Offsets(Make(directory, RSLProtocolVersion_6, 2, 2 * Block + 12345), 2 * Block + 12345);
    Offsets(Make(directory, RSLProtocolVersion_3, 3, 2 * Block + 77), 2 * Block + 77, true);
    Offsets(Make(directory, RSLProtocolVersion_1, 4, Block + 77), Block + 77, true);
    PointersInABlock(two);
    PointersWithoutBlocks(Make(directory, RSLProtocolVersion_3, 5, 6 * Block), 6 * Block);

    // Rewritten with another state, over the reader's own copy of the header.
    const std::string copy = directory + "/copy";
    RSLCheckpointStreamWriter* writer = reader.CreateWriterForThisReader(copy.c_str());
    CHECK(writer != NULL);
    Creator(Block + 5).SaveState(writer);
    reader.CloseWriterForThisReader(copy.c_str(), writer);
    delete writer;
    RSLCheckpointStreamReader second;
    CHECK(second.Init(copy.c_str()) == NO_ERROR && second.Size() == Block + 5);
    {
        RSLCheckpointStreamReader first;
        CHECK(first.Init(copy.c_str()) == NO_ERROR);
        RSLCheckpointStreamReader moved(std::move(first));
        CHECK(moved.Size() == Block + 5 && copy == moved.GetFileName() && first.Size() == 0 && first.GetFileName() == NULL);
    }
    // One that is not closed, and one that is closed under another name, are no checkpoints.
    writer = second.CreateWriterForThisReader((directory + "/other").c_str());
    CHECK(writer->Write("x", 1) == NO_ERROR);
    second.CloseWriterForThisReader(copy.c_str(), writer);
    delete writer;
    CHECK(second.Init((directory + "/other").c_str()) == ERROR_CRC);
    CHECK(copy == second.GetFileName() && second.Size() == Block + 5);
    // The file that is being read is not overwritten.
    CHECK(second.CreateWriterForThisReader((directory + "/./copy").c_str()) == NULL && second.Init(copy.c_str()) == NO_ERROR);

    // A damaged second block: the first is fine, every way to the second says so.
    Flip(two, 512 + 4194304 + 1000);
    CHECK(reader.Init(two.c_str()) == NO_ERROR);
    CHECK(reader.GetDataPointer(&data, Block, &got) == NO_ERROR && got == Block);
    CHECK(reader.GetDataPointer(&data, 1, &got) == ERROR_CRC && got == 0);
    CHECK(reader.Seek(Block + 5) == ERROR_CRC && reader.Seek(0) == NO_ERROR);
    CHECK(reader.GetData(buffer.data(), 1, &got) == NO_ERROR && reader.Skip(Block + 5) == ERROR_CRC);
    // A size that is not in the header, and a header that is none.
    FILE* longer = fopen(copy.c_str(), "ab");
    CHECK(longer != NULL && fputc(0, longer) == 0 && fclose(longer) == 0);
    CHECK(reader.Init(copy.c_str()) == ERROR_CRC);
    Flip(two, 2); // the length of the header
    CHECK(reader.Init(two.c_str()) == ERROR_CRC && reader.Init(directory.c_str()) == ERROR_CRC);
    CHECK(reader.Init(std::string(65535, 'x').c_str()) == ERROR_INVALID_PARAMETER);
    puts("done");
    return 0;
}

/** Writes a complete export: takes a backup into a temporary directory, and writes its content as JSON lines. */
import path from "node:path";
import { BackupFiles, exportBackup } from "@quipu/backup";
import { dumpEnd, entryLines, headLines } from "@quipu/connectors/import-export/write-dump";
import { hasCode, invalidConfiguration } from "@quipu/core";
import { Progress } from "@quipu/platform/terminal/progress";
import { encodeUtf8 } from "@quipu/protocol";
import { compressInline, openLocation } from "quipudb/backup/location";
import { RemoteSource } from "quipudb/backup/remote-source";
import { usersIn } from "quipudb/users/users";
import { withTemporaryWorkspace } from "./interrupt.ts";
import { lowerPriority } from "./low-priority.ts";
import { openOutput } from "./output-file.ts";
import { create } from "./run-backup.ts";

const ofPart = "To export only the keys and rules of one database, add --database 0";

/** A string can't hold the lines of a thousand large values. */
const pieceLength = 1024 * 1024;

export async function runDump(file: string, endpoint: string): Promise<void> {
  if (!/^https?:/.test(endpoint))
    throw invalidConfiguration(`a complete export needs an --endpoint of the form http://host:port. ${ofPart}`);
  lowerPriority();
  const output = await openOutput(file);
  const write = async (lines: Iterable<string>): Promise<void> => {
    let text = "";
    for (const line of lines) {
      if ((text += line).length < pieceLength) continue;
      await output.write(encodeUtf8(text));
      text = "";
    }
    await output.write(encodeUtf8(text));
  };
  const bar = new Progress({ label: "exporting" });
  let count = 0;
  try {
    await withTemporaryWorkspace(async ({ directory, ...replay }) => {
      const location = await openLocation(path.join(directory, "backup"));
      const files = new BackupFiles({ ...location, compress: compressInline });
      const { id } = await create(files, new RemoteSource([endpoint], process.env)).catch((error: unknown) => {
        throw hasCode(error, "NOT_PERMITTED")
          ? invalidConfiguration(`a complete export needs an admin. ${ofPart}`)
          : error;
      });
      const backup = await files.open(id);
      const atMs = backup.description.cutMs;
      let users: readonly object[] = [];
      await exportBackup(
        backup,
        {
          system: (machine) => void (users = usersIn(machine)),
          begin: ({ rules, scripts, shared }) => write(headLines({ atMs, users, rules, scripts, shared })),
          write(entries) {
            bar.update((count += entries.length));
            return write(entries.map(entryLines));
          },
        },
        replay,
      );
    });
    await write([dumpEnd]);
    await output.end();
    bar.finish(count);
  } finally {
    output.discard();
  }
}

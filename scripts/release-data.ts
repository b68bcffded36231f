/**
 * `npm run release-data`: stores data directories, backups, an archive and a PostgreSQL dump of the current version in
 * the repository (docs/testing.md#data-of-releases). It needs Linux, a build and PostgreSQL.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import { version } from "@quipu/core";
import { storedReleases } from "../packages/e2e/test/release-data/files.ts";
import { writeReleaseData } from "../packages/e2e/test/release-data/write.ts";

const { values } = parseArgs({ options: { replace: { type: "boolean" } } });
if (storedReleases().includes(version) && values.replace !== true) {
  console.error(
    `Version ${version} already has data. If it has not been published, run: npm run release-data -- --replace`,
  );
  process.exit(2);
}
const scratch = mkdtempSync(path.join(tmpdir(), "quipu-release-data-"));
try {
  console.log(`Stored ${await writeReleaseData(scratch)} bytes for version ${version}.`);
} finally {
  rmSync(scratch, { recursive: true, force: true });
}

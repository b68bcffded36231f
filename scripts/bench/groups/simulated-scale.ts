/** Group `scale`: the tables of `npm run scale`, which needs a process with other settings of V8. */
import { execFileSync } from "node:child_process";
import { print } from "../report.ts";

export function benchmarkSimulatedScale(): void {
  const tables = execFileSync("npm", ["run", "--silent", "scale"], {
    encoding: "utf8",
    stdio: ["ignore", "pipe", "inherit"],
  });
  print(`\n### ${tables}`);
}

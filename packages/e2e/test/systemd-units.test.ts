/** The systemd units are valid, wait for the clock, and get the shared files that the manual sets up. */
import { spawnSync } from "node:child_process";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { describe, expect, test } from "vitest";
import { directiveOf, unitPath, units } from "./systemd-unit.ts";

const lacksSystemd = spawnSync("systemd-analyze", ["--version"]).status !== 0;

describe.each(units)("%s", (unit) => {
  test.skipIf(lacksSystemd)("is valid with its drop-in", () => {
    const copy = path.join(temporaryDirectory(), unit);
    cpSync(unitPath(unit), copy);
    cpSync(unitPath("shared-files.conf"), `${copy}.d/shared-files.conf`);
    const { status, stderr } = spawnSync("systemd-analyze", ["verify", "--man=no", copy], { encoding: "utf8" });
    // An unknown directive is only a warning, and the machine's own units may cause others.
    expect(stderr.split("\n").filter((line) => line.includes("quipu"))).toEqual([]);
    expect(status).toBe(0);
  });

  test.each([
    ["until NTP has set the clock", 10, 14, 14],
    ["at most until 75 seconds after the boot", 70, 1_000, 75],
    ["not at all for a restart without NTP", 500, 1_000, 500],
  ])("waits %s", (_, beginSeconds, synchronizedSeconds, endSeconds) => {
    // "-" ignores a failure, and "+" lifts the sandbox.
    const [, script = ""] = /^-\+\/bin\/sh -c '(.*)'$/.exec(directiveOf(unit, "ExecStartPre")) ?? [];
    expect(script).not.toBe("");
    const cwd = temporaryDirectory();
    writeFileSync(path.join(cwd, "uptime"), `${beginSeconds}.50 3.20\n`);
    const machine = `now=${beginSeconds}
      sleep() { now=$((now + $1)); echo "$now.50 3.20" >uptime; }
      timedatectl() { [ $now -ge ${synchronizedSeconds} ] && echo NTPSynchronized=yes || echo NTPSynchronized=no; }`;
    const command = script.replaceAll("$$", "$").replace("/proc/uptime", "uptime");
    const result = spawnSync("sh", ["-c", `${machine}\n${command}\necho $now`], { cwd, encoding: "utf8" });
    expect(result).toMatchObject({ stdout: `${endSeconds}\n`, stderr: "" });
  });
});

test("the drop-in grants the group and the backup directory that the manual creates", () => {
  const manual = readFileSync(path.resolve(import.meta.dirname, "../../../docs/operate/deploy.md"), "utf8");
  const [, group, directory] = /install -d -m 770 -g ([\w-]+) ([\w/]+)/.exec(manual) ?? [];
  expect(directiveOf("shared-files.conf", "SupplementaryGroups")).toBe(group);
  // Without "-", a node would not start unless the directory exists.
  expect(directiveOf("shared-files.conf", "ReadWritePaths")).toBe(`-${directory}`);
});

/** The commit that a release is made from, and its release notes. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import path from "node:path";

export interface Source {
  readonly commit: string;
  /** The time of the commit. A release uses no other time, so that it can be reproduced. */
  readonly date: Date;
  /** The version's section of CHANGELOG.md, without its heading. */
  readonly notes: string;
  /** Why this tree must not be released. A dry run ignores these. */
  readonly problems: readonly string[];
}

export function git(root: string, ...words: readonly string[]): string {
  return execFileSync("git", words, { cwd: root, encoding: "utf8" }).trimEnd();
}

export function readSource(root: string, version: string): Source {
  const [commit = "", date = ""] = git(root, "log", "-1", "--no-show-signature", "--format=%H %cI").split(" ");
  const changelog = readFileSync(path.join(root, "CHANGELOG.md"), "utf8");
  const [notes, unreleased] = [sectionOf(changelog, version), sectionOf(changelog, "Unreleased")];
  const changes = git(root, "status", "--porcelain", "--untracked-files=normal");
  const problems = [
    changes !== "" && `the work tree has uncommitted changes; commit or remove them:\n${changes}`,
    notes === "" && `CHANGELOG.md has no notes for ${version}; write them under the heading "## ${version}"`,
  ].filter((problem) => problem !== false);
  return { commit, date: new Date(date), notes: notes || unreleased, problems };
}

/** Returns the text under `## name`, which a date may follow. Empty if there is none. */
function sectionOf(changelog: string, name: string): string {
  const section = changelog.split(/^## /m).find((text, at) => at > 0 && text.split(/\s/, 1)[0] === name);
  return section?.replace(/^.*/, "").trim() ?? "";
}

/**
 * Collects the license notices of the packages whose code is in a bundle. Their licenses require that the notice is
 * distributed with the code.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";

const repository = path.resolve(import.meta.dirname, "../..");

/** The file in a bundle that lists its {@link BundledPackage}s. */
export const bundledListName = "third-party-packages.json";

export interface BundledPackage {
  readonly name: string;
  readonly version: string;
  readonly license?: string | undefined;
}

interface Manifest extends BundledPackage {
  readonly author?: string | { readonly name: string };
}

/**
 * The words with which the MIT, ISC, BSD and Apache licenses grant their rights. A link to a license has none of them.
 */
const grant = /Permission is hereby granted|Permission to use, copy|Redistribution and use in|Apache License/;

/**
 * Returns the license notices for a bundle. `inputs` are its files, relative to `root`.
 * @throws Error if the notice of a package cannot be found
 */
export function licensesOf(inputs: readonly string[], root: string): string {
  const texts = manifestsOf(inputs, root).map(({ directory, manifest }) => {
    const notice = noticeIn(directory) ?? standardNotice(manifest);
    return `${manifest.name} ${manifest.version} (${manifest.license ?? "see below"})\n\n${notice}`;
  });
  return `This package contains code of these packages:\n\n${texts.join("\n\n---\n\n")}\n`;
}

/** Lists the packages in a bundle, each version once. */
export function packagesOf(inputs: readonly string[], root: string): readonly BundledPackage[] {
  const all = manifestsOf(inputs, root).map(({ manifest: { name, version, license } }) => ({ name, version, license }));
  return [...new Map(all.map((each) => [`${each.name}@${each.version}`, each])).values()];
}

function manifestsOf(inputs: readonly string[], root: string): readonly { directory: string; manifest: Manifest }[] {
  const directories = new Set(inputs.flatMap((file) => packageOf(file, root) ?? []));
  return [...directories].toSorted().map((directory) => {
    return { directory, manifest: JSON.parse(readFileSync(path.join(directory, "package.json"), "utf8")) as Manifest };
  });
}

/** Returns the text of a package's license files, or else the license section of its README. */
function noticeIn(directory: string): string | undefined {
  const textsOf = (names: RegExp): string =>
    readdirSync(directory, { withFileTypes: true })
      .filter((entry) => entry.isFile() && names.test(entry.name))
      .map(({ name }) => readFileSync(path.join(directory, name), "utf8").trim())
      .join("\n\n");
  if (textsOf(/^licen[cs]e/i) !== "") return textsOf(/^(licen[cs]e|notice|copyrightnotice)/i);
  const section = /^#+ *licen[cs]e *\r?\n(.*)/ims.exec(textsOf(/^readme/i))?.[1]?.trim() ?? "";
  return grant.test(section) ? section : undefined;
}

/** Returns a standard notice for a package that only names its license and its author. */
function standardNotice({ name, license, author }: Manifest): string {
  const holder = typeof author === "string" ? author.replace(/ *[<(].*/, "") : author?.name;
  const file = path.join(import.meta.dirname, "licenses", `${license}.txt`);
  const terms = license === "Apache-2.0" ? path.join(repository, "LICENSE") : file;
  if (holder !== undefined && existsSync(terms))
    return `Copyright (c) ${holder}\n\n${readFileSync(terms, "utf8").trim()}`;
  throw new Error(
    `the bundled package ${name} has no license notice, and no author or no known license (${license}): ` +
      "add the text of its license to scripts/packages/licenses/, or do not use the package",
  );
}

/** `node_modules/a/lib/x.js` and `node_modules/@b/c/x.js` belong to `node_modules/a` and `node_modules/@b/c`. */
function packageOf(file: string, root: string): string | undefined {
  const name = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file)?.[0];
  const directory = name === undefined ? undefined : path.resolve(root, name);
  return directory !== undefined && existsSync(path.join(directory, "package.json")) ? directory : undefined;
}

/** Lists the components of a release and their licenses, as CycloneDX 1.6 (https://cyclonedx.org/docs/1.6/json/). */
import type { BundledPackage } from "../packages/licenses.ts";
import type { Source } from "./source.ts";

/** A file of the release. */
export interface Artifact {
  readonly file: string;
  readonly sha256: string;
  readonly name: string;
  readonly type: "application" | "library" | "data";
  /** Its type in a package URL. Helm has none. */
  readonly ecosystem?: "npm" | "pypi";
  /** The packages of others whose code is inside the file. */
  readonly bundled?: readonly BundledPackage[];
  /** The packages that are installed with it, in a version that the user's installer chooses. */
  readonly required?: readonly { readonly name: string; readonly license: string }[];
}

/** The part of package-lock.json that says what was installed. */
export interface LockFile {
  readonly packages: Readonly<Record<string, { readonly version?: string }>>;
}

/** @throws Error if a bundled package names no license, or is not in the lock file. */
export function billOfMaterials(
  version: string,
  { commit, date }: Pick<Source, "commit" | "date">,
  artifacts: readonly Artifact[],
  lock: LockFile,
): object {
  const own = { version, licenses: licensesField("Apache-2.0") };
  const partsOf = ({ bundled = [], required = [], ecosystem }: Artifact): readonly Component[] => [
    ...bundled.map((each) => bundledComponent(each, lock)),
    ...required.map(({ name, license }) => library(`pkg:${ecosystem}/${name}`, name, license)),
  ];
  const files = artifacts.map(({ file, sha256, name, type, ecosystem }) => ({
    ...{ "bom-ref": file, type, name, ...own },
    ...(ecosystem === undefined ? {} : { purl: `pkg:${ecosystem}/${name}@${version}` }),
    hashes: [{ alg: "SHA-256", content: sha256 }],
  }));
  return {
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: {
      timestamp: date.toISOString(),
      component: { "bom-ref": "quipu", type: "application", name: "quipu", ...own },
      properties: [{ name: "commit", value: commit }],
    },
    components: [...files, ...artifacts.flatMap(partsOf)],
    dependencies: [
      { ref: "quipu", dependsOn: artifacts.map(({ file }) => file) },
      ...artifacts.map((each) => ({ ref: each.file, dependsOn: partsOf(each).map((part) => part["bom-ref"]) })),
    ],
  };
}

type Component = { readonly "bom-ref": string } & Readonly<Record<string, unknown>>;

function bundledComponent({ name, version, license }: BundledPackage, lock: LockFile): Component {
  const isLocked = Object.entries(lock.packages).some(
    ([directory, entry]) => directory.endsWith(`node_modules/${name}`) && entry.version === version,
  );
  if (!isLocked) throw new Error(`the bundle contains ${name} ${version}, which package-lock.json lacks; run npm ci`);
  if (license === undefined)
    throw new Error(`the bundled package ${name} names no license in its package.json; use a version that does`);
  return { ...library(`pkg:npm/${name.replace("@", "%40")}@${version}`, name, license), version };
}

function library(purl: string, name: string, license: string): Component {
  return { "bom-ref": purl, type: "library", name, purl, licenses: licensesField(license) };
}

/** `license` is an SPDX identifier, or an expression such as `(MIT OR CC0-1.0)`. */
function licensesField(license: string): readonly object[] {
  return [license.includes(" ") ? { expression: license } : { license: { id: license } }];
}

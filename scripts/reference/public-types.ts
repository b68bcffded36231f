/**
 * Lists the types that the users of a package can reach: its exports, and every declaration that those refer to. It reads
 * the declaration files as text, because TypeScript 7 has no stable API. There, tsc starts each statement on a new line.
 */
import { declarationOf, withoutInternals } from "../packages/declarations.ts";

/** A name in a declaration file. */
interface Place {
  readonly file: string;
  readonly name: string;
}

const declaration =
  /^(?:export )?(?:declare )?(?:abstract )?(?:class|interface|type|function|const|let|namespace) (\w+)/;
const nameList = /^(import|export) (type )?\{([^}]*)\}(?: from "([^"]+)")?;/;
/** `import("file").Name`, or a name in the place of a type, after `typeof`, or as a computed key. */
const reference = /import\("([^"]+)"\)\.(\w+)|"(?:[^"\\]|\\.)*"|(\b[A-Z]\w*|(?<=typeof )\w+|(?<=\[)\w+(?=\]))/g;

/** `entry` and the argument of `read` are paths below packages/, such as `client/dist/mod.d.ts`. */
export function publicTypes(entry: string, read: (file: string) => string): string {
  const files = new Map<string, readonly string[]>();
  const statementsIn = (file: string): readonly string[] => {
    if (!files.has(file)) files.set(file, statementsOf(withoutInternals(read(file))));
    return files.get(file) ?? [];
  };
  const exports = statementsIn(entry).flatMap((statement) => {
    if (nameList.test(statement)) return namesIn(statement);
    throw new Error(`${entry} may only list its exports by name, but has: ${statement}`);
  });
  const values = new Set(exports.filter(({ isType }) => !isType).map(({ original }) => original));
  const found: { readonly name: string; readonly text: string }[] = [];
  const seen = new Set<string>();
  const open: Place[] = exports.map(({ name }) => ({ file: entry, name }));
  for (const { file, name } of open) {
    if (seen.has(`${file} ${name}`)) continue;
    seen.add(`${file} ${name}`);
    for (const statement of statementsIn(file)) {
      open.push(...originsOf({ file, name }, statement));
      if (declaration.exec(statement)?.[1] !== name) continue;
      // Users cannot construct a class that is exported only as a type.
      const text = values.has(name)
        ? statement
        : statement.replaceAll(/^ {4}constructor\(.*(?:\n {5}.*|\n {4}\}.*)*\n/gm, "");
      for (const [, from, imported = "", local] of text.matchAll(reference)) {
        if (from !== undefined && from !== sdk) open.push({ file: declarationOf(file, from), name: imported });
        if (local !== undefined) open.push({ file, name: local });
      }
      found.push({ name, text: text.replace(/^(export )?(declare )?/, "").replaceAll(/import\("[^"]+"\)\./g, "") });
    }
  }
  const list = exports.toSorted(byName).map(({ name, original, isType }) => {
    return `export ${isType ? "type " : ""}{ ${original === name ? name : `${original} as ${name}`} };`;
  });
  return `${[list.join("\n"), ...found.toSorted(byName).map(({ text }) => text)].join("\n\n")}\n`;
}

/** The SDK has its own report. */
const sdk = "quipudb-client";

function byName({ name: left }: { readonly name: string }, { name: right }: { readonly name: string }): number {
  return left < right ? -1 : Number(left > right);
}

/** Splits a declaration file into its statements, without comments and private members. */
function statementsOf(text: string): readonly string[] {
  return text
    .replaceAll(/^ *(?:\/\*\*[^]*?\*\/|\/\/.*|#private;|private (?!constructor).*;)\s*?(?:\n|$)/gm, "")
    .split(/^(?=[a-z])/m)
    .map((statement) => statement.trim())
    .filter((statement) => statement !== "");
}

/** Returns the names in `import { … }` or `export { … }`. */
function namesIn(statement: string): readonly { name: string; original: string; isType: boolean }[] {
  const [, , allAreTypes, list = ""] = nameList.exec(statement) ?? [];
  return [...list.matchAll(/(type )?(\w+)(?: as (\w+))?/g)].map(([, type, original = "", name = original]) => {
    return { name, original, isType: (allAreTypes ?? type) !== undefined };
  });
}

/** Returns where a name comes from, if this statement imports it or passes it on. */
function originsOf({ file, name }: Place, statement: string): readonly Place[] {
  const all = /^export (?:type )?\* from "([^"]+)"/.exec(statement)?.[1];
  if (all !== undefined) return [{ file: declarationOf(file, all), name }];
  const from = nameList.exec(statement)?.[4];
  if (from === sdk) return [];
  return namesIn(statement)
    .filter((each) => each.name === name)
    .map(({ original }) => ({ file: from === undefined ? file : declarationOf(file, from), name: original }));
}

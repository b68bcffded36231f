/** Reads a JSON lines file, which is a complete export if its first line says so. */
import { attempt, type FileLine, type FileRecord, LineProblem } from "./file-record.ts";
import type { InputFile } from "./input-file.ts";
import { plainRecordOf } from "./json-lines-format.ts";
import { dumpRecordOf, dumpStartOf } from "./read-dump.ts";

export async function* readJsonLines(file: InputFile): AsyncGenerator<readonly FileLine[], void, undefined> {
  let place = "start" as "start" | "plain" | "dump" | "end";
  let hasHistory = false;
  const read = (line: string): FileRecord => {
    const isFirst = place === "start";
    if (isFirst) place = "plain";
    const json = objectIn(line);
    if (place === "end") throw new LineProblem("the export has ended before this line; import one export at a time");
    const record = place === "dump" ? dumpRecordOf(json) : isFirst ? dumpStartOf(json) : undefined;
    if (record !== undefined) place = record.dump === "end" ? "end" : "dump";
    else if (typeof json["database"] === "number" || "isHeld" in json || Array.isArray(json["windows"]))
      throw new LineProblem("this line is from a complete export; keep the first and the last line of that file");
    hasHistory ||= json["type"] === "ruleHistory";
    if (place === "end" && !hasHistory)
      throw new LineProblem('the line of type "ruleHistory" is missing; without it, a retry could count twice');
    return record ?? plainRecordOf(json);
  };
  let next = 1;
  for await (const { first, lines } of file.lines()) {
    yield lines.flatMap((line, index) => (line.trim() === "" ? [] : attempt(first + index, () => read(line))));
    next = first + lines.length;
  }
  if (place === "start") yield [{ line: 1, content: new LineProblem("the file is empty; did its export fail?") }];
  if (place === "dump")
    yield [{ line: next, content: new LineProblem("the export is cut off: its last line is missing") }];
}

function objectIn(line: string): Readonly<Record<string, unknown>> {
  let json: unknown;
  try {
    json = JSON.parse(line);
  } catch (error) {
    throw new LineProblem(`not JSON: ${(error as Error).message}`);
  }
  if (typeof json === "object" && json !== null && !Array.isArray(json)) return json as Record<string, unknown>;
  throw new LineProblem('expected one object on each line, such as {"key":"stock:7","value":"12"}');
}

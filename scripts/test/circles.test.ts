/** `npm run check` refuses folders that import each other, also if no files do. */
import { expect, test } from "vitest";
import { circlesIn } from "../tidy-circles.ts";

/** Each import is written `file>file`. */
function circles(...imports: readonly string[]): readonly string[] {
  const pairs = imports.map((each) => each.split(">").map((name) => `p/src/${name}.ts`) as [string, string]);
  return circlesIn(new Map(pairs.map(([file, target]) => [file, [target]])));
}

test("folders in an order pass, whatever the public interface imports", () => {
  expect(circles("a/x>b/x", "b/x>b/c/x", "b/y>z", "mod>a/x")).toEqual([]);
});

test.each([
  [["a/x>b/x", "b/y>a/y"], "p/src/a: imports in a circle with p/src/b"],
  [["a/x>b/c/x", "b/d/y>e/y", "e/x>a/y"], "p/src/a: imports in a circle with p/src/b, p/src/e"],
  [["a/b/x>a/x", "a/y>a/b/y"], "p/src/a/b: imports in a circle with p/src/a/*.ts"],
  [["a/x>a/y", "a/y>a/x"], "p/src/a/x.ts: imports in a circle with p/src/a/y.ts"],
])("%j is a circle", (imports, line) => {
  expect(circles(...imports)).toEqual([line]);
});

/**
 * Bundles the nearly 700 modules of the `quipu` command into a few files, after `tsc -b`: finding and reading so many
 * modules takes Node.js longer than the start of the server itself. Names in stack traces stay as they are.
 */
import { copyFileSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import path from "node:path";
import { build, type Plugin, transform } from "esbuild";
import { bundledListName, licensesOf, packagesOf } from "./packages/licenses.ts";

const server = path.resolve(import.meta.dirname, "../packages/server");
/** The output is at the same depth as `dist`, so that paths relative to a module stay correct. */
const output = path.join(server, "bundle");
const licensesName = "THIRD-PARTY-LICENSES";

/**
 * Leaves out zod's error messages in fifty languages, which would be a tenth of what the server reads at its start. It
 * uses only English.
 */
const onlyEnglish: Plugin = {
  name: "only English",
  setup: (bundler) => {
    bundler.onLoad({ filter: /\/zod\/v4\/locales\/index\.js$/ }, () => ({
      contents: 'export { default as en } from "./en.js";',
    }));
  },
};

/** Leaves out the parts of Fastify that the server never loads: zod checks and writes all bodies, and only tests inject. */
const withoutUnused: Plugin = {
  name: "without unused",
  setup: (bundler) => {
    const filter = /^(@fastify\/(ajv|fast-json-stringify)-compiler|light-my-request)$/;
    bundler.onResolve({ filter }, () => ({ external: true }));
  },
};

/** `open()` does not use the bundled SDK, but one that is chosen at run time. */
const sharedClient: Plugin = {
  name: "shared client",
  setup: (bundler) => {
    const chosen = path.join(import.meta.dirname, "packages/chosen-sdk.ts");
    bundler.onResolve({ filter: /^quipudb-client$/ }, ({ importer }) =>
      path.dirname(importer) === path.join(server, "dist/embedded") ? { path: chosen } : undefined,
    );
  },
};

const { metafile } = await build({
  entryPoints: {
    main: path.join(server, "../cli/dist/main.js"),
    library: path.join(import.meta.dirname, "packages-entry.ts"),
    "store-worker": path.join(server, "../platform/dist/ports/store-worker.js"),
    healthcheck: path.join(server, "dist/healthcheck.js"),
  },
  outdir: output,
  bundle: true,
  // Each dynamic import() gets its own file, so a command reads only what it needs.
  splitting: true,
  format: "esm",
  platform: "node",
  target: "node20.19",
  plugins: [onlyEnglish, withoutUnused, sharedClient],
  // CommonJS packages need this banner to load modules of Node.js.
  banner: {
    js: 'import { createRequire as makeRequire } from "node:module"; const require = makeRequire(import.meta.url);',
  },
  metafile: true,
  logLevel: "warning",
});

/**
 * Declares the constants of our modules with `const` again. esbuild turns them into `var`, which V8 has to read at every
 * use: that costs the tables a tenth of their speed. In a bundle, a comment with its path comes before each module.
 */
function withConstants(bundle: string): string {
  const modules = bundle.split(/^(?=\/\/ \S+\n)/m).map((code) => {
    const file = /^\/\/ (packages\/[\w-]+\/dist\/\S+\.js)\n/.exec(code)?.[1];
    if (file === undefined) return code;
    const variables =
      readFileSync(file, "utf8")
        .match(/^(?:export )?let .*/gm)
        ?.join() ?? "";
    // esbuild appends a number to a name that several modules have.
    return code.replaceAll(/^var (?=(\w+?)\d* = )/gm, (same, name: string) =>
      variables.includes(name) ? same : "const ",
    );
  });
  return modules.join("");
}

// V8 keeps the source in memory, with two bytes for each character if one comment has a character outside Latin-1.
const compact = { minifyWhitespace: true, lineLimit: 120, legalComments: "none" } as const;
for (const file of Object.keys(metafile.outputs)) {
  const text = withConstants(readFileSync(file, "utf8"));
  // Of the comments that name each module's file, one for each package stays.
  const origins = new Set(text.match(/^\/\/ .*node_modules\/(@[^/]+\/)?[^/\n]+/gm));
  const { code } = await transform(text, compact);
  writeFileSync(file, [code, ...origins, ""].join("\n"));
}

// The page for browsers, which the server reads from these files (http/page.ts).
const page = path.resolve(import.meta.dirname, "../packages/page/src");
const { metafile: pageMetafile } = await build({
  entryPoints: ["main.tsx", "style.css"].map((name) => ({ in: path.join(page, name), out: "page" })),
  outdir: path.join(output, "page"),
  bundle: true,
  minify: true,
  format: "esm",
  platform: "browser",
  // Since May 2024 all browsers have light-dark().
  target: ["chrome123", "firefox120", "safari17.5"],
  jsx: "automatic",
  jsxImportSource: "preact",
  metafile: true,
  logLevel: "warning",
});
copyFileSync(path.join(page, "index.html"), path.join(output, "page/index.html"));

// bin/quipu compares the age of this file, and esbuild does not touch unchanged files.
utimesSync(path.join(output, "main.js"), new Date(), new Date());
// The names of the files change with their content.
const written = new Set(Object.keys(metafile.outputs).map((file) => path.basename(file)));
// Check the licenses here, so that every build fails if a new dependency has no license notice.
const bundled = [metafile, pageMetafile].flatMap(({ inputs }) => Object.keys(inputs));
writeFileSync(path.join(output, licensesName), licensesOf(bundled, process.cwd()));
writeFileSync(path.join(output, bundledListName), JSON.stringify(packagesOf(bundled, process.cwd())));
written.add(licensesName).add(bundledListName).add("page");
for (const file of readdirSync(output)) if (!written.has(file)) rmSync(path.join(output, file));

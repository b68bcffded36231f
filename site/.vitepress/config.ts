/** Builds the site from the repository's own Markdown files, which are written for GitHub and know nothing of VitePress. */
import path from "node:path";
import { defineConfig, type MarkdownRenderer } from "vitepress";
import { anchorOf, checkLinks } from "../../scripts/tidy-links.ts";
import { escapeHtml, files, pages, root, routeOf, sections } from "../pages.ts";
import { sourceRouteOf, writeSources } from "../sources.ts";

// VitePress checks only links between pages. This also checks headings and source files.
const deadLinks = checkLinks(root, pages);
if (deadLinks.length > 0) throw new Error(`dead links:\n${deadLinks.join("\n")}`);

const linkTo = (page: string): string => `/${routeOf(page).replace(/(?:\bindex)?\.md$/, "")}`;

/** Points each relative link at a page of the site, or else at the view of the source. */
function resolveLinks(markdown: MarkdownRenderer): void {
  markdown.core.ruler.push("resolve-links", ({ tokens, env }) => {
    const folder = path.posix.dirname((env as { relativePath?: string }).relativePath ?? "");
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const [, relative, anchor = ""] = /^([^#:]+)(#.*)?$/.exec(token.attrGet("href") ?? "") ?? [];
      if (relative === undefined) continue;
      const target = path.posix.join(folder, decodeURI(relative)).replace(/\/$/, "");
      const page = [target, path.posix.join(target, "README.md")].find((file) => pages.includes(file));
      if (page === undefined) {
        token.attrSet("href", path.posix.relative(folder, sourceRouteOf(target)));
        // With a target, the browser follows the link instead of VitePress' router.
        token.attrSet("target", "_self");
      } else token.attrSet("href", linkTo(page) + anchor);
    }
  });
}

/** Hides comments, and keeps `:100:` from becoming an emoji and `{{` from becoming a Vue expression. */
function keepTextLiteral(markdown: MarkdownRenderer): void {
  markdown.disable("emoji");
  markdown.core.ruler.before("block", "drop-comments", (state) => {
    state.src = state.src.replaceAll(/^<!--.*?-->/gms, "");
  });
  for (const name of ["text", "code_inline"]) {
    const render = markdown.renderer.rules[name];
    markdown.renderer.rules[name] = (...args) => render?.(...args).replaceAll("{{", "&#123;&#123;") ?? "";
  }
}

export default defineConfig({
  title: "Quipu",
  description: "A database for counters that must be right.",
  // For a site below the root of its host, such as /quipu/.
  base: process.env["SITE_BASE"] ?? "/",
  // The default column is too narrow for our examples.
  head: [
    [
      "style",
      {},
      "html:root { --vp-layout-max-width: 1600px; --vp-code-font-size: 0.8125em } #app .content-container { max-width: 860px }",
    ],
    // Keeps a figure and its range on one line, and a short flag from breaking at its hyphens.
    [
      "style",
      {},
      "@media (min-width: 960px) { td[style*='right'] { white-space: nowrap } } td > code { display: inline-block; line-height: 1.3 }",
    ],
    // Otherwise browsers ask for /favicon.ico, which doesn't exist.
    ["link", { rel: "icon", href: "data:," }],
  ],
  srcDir: root,
  srcExclude: ["release/**", "data/**", ...files.filter((file) => file.endsWith(".md") && !pages.includes(file))],
  outDir: "dist",
  cacheDir: "node_modules/.cache/vitepress",
  rewrites: routeOf,
  markdown: {
    // Otherwise `<NAME>` would be an element, and `{acme}` an attribute.
    html: false,
    attrs: { disable: true },
    linkify: false,
    anchor: { slugify: anchorOf },
    config: (markdown) => markdown.use(resolveLinks).use(keepTextLiteral),
  },
  vite: {
    // The pages are outside this folder, so they can't find its packages.
    resolve: { alias: { vue: path.join(root, "site/node_modules/vue") } },
    // Otherwise the renderer would load the packages of the repository's root, whose versions differ.
    ssr: { noExternal: true },
    // The search index is one large chunk, which browsers load on demand.
    build: { chunkSizeWarningLimit: 2_000 },
  },
  buildEnd: ({ outDir }) => writeSources(outDir),
  themeConfig: {
    nav: [
      { text: "Tutorial", link: linkTo("docs/tutorial.md") },
      { text: "Concepts", link: linkTo("docs/concepts.md") },
      { text: "Commands", link: linkTo("docs/reference/commands.md") },
      { text: "All pages", link: linkTo("docs/README.md"), activeMatch: "^/docs/$" },
    ],
    sidebar: sections().map(({ text, entries }, at) => ({
      text,
      collapsed: at > 1,
      items: entries.map((entry) => ({ text: escapeHtml(entry.text), link: linkTo(entry.page) })),
    })),
    outline: [2, 3],
    search: { provider: "local", options: { detailedView: true } },
  },
});

/** `/docs`: shows the OpenAPI document as a web page. It loads no other files, so it works without internet access. */
import { type ExampleOptions, exampleOf, withoutExample } from "./docs-examples.ts";

/** The parts of JSON schema that the routes use. */
interface Schema {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly description?: string;
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly default?: unknown;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
}

interface Content {
  readonly content?: Readonly<Record<string, { readonly schema?: Schema }>>;
}

interface Operation {
  readonly operationId?: string;
  readonly summary?: string;
  readonly tags?: readonly string[];
  readonly parameters?: readonly {
    readonly name: string;
    readonly in: string;
    readonly required?: boolean;
    readonly description?: string;
    readonly schema: Schema;
  }[];
  readonly requestBody?: Content;
  readonly responses: Readonly<Record<string, Content>>;
}

export interface OpenApiDocument {
  readonly info: { readonly title: string; readonly version: string; readonly description?: string };
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> };
}

/** The colours are those of style.css. */
const style = `
:root { color-scheme: light dark; color: light-dark(#1d1f23, #e7e8ea); background: light-dark(#f7f7f5, #16171a) }
a { color: light-dark(#2d5fa8, #86b1ee); text-decoration: none }
h2 { font-size: 1.1rem; text-transform: capitalize }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 56rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: anywhere }
code, pre { font-family: ui-monospace, monospace; font-size: .9em }
pre { overflow-x: auto; padding: .5rem 1rem; background: #8882 }
nav, section { margin-top: 1rem; padding: 0 1rem; border: 1px solid #8883; border-radius: 8px; background: light-dark(#fff, #1e2024) }
ul { padding-left: 1.5rem }
`;

export function docsPage({ info, paths, components }: OpenApiDocument, options: ExampleOptions): string {
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ path, method: method.toUpperCase(), operation })),
  );
  const routesById = new Map(
    operations.map(({ path, method, operation: { operationId = "", parameters = [] } }) => {
      const takesIdempotencyKey = parameters.some(({ name }) => name === "idempotency-key");
      return [operationId, { path, method, takesIdempotencyKey }];
    }),
  );
  const example = ({ operationId = "" }: Operation): string => {
    const lines = exampleOf(operationId, routesById, options);
    if (lines !== undefined) return `<pre>${escaped(lines)}</pre>`;
    return `<p>No example. ${escaped(withoutExample[operationId] ?? "It needs a server with users.")}</p>`;
  };
  const tags = new Set(operations.map(({ operation }) => tagOf(operation)));
  const groups = [...tags].map((tag) => ({
    heading: `<h2>${escaped(tag)}</h2>`,
    routes: operations.filter(({ operation }) => tagOf(operation) === tag),
  }));
  const contents = groups.map(({ heading, routes }) => {
    const links = routes.map(
      ({ path, method, operation }) =>
        `<li><a href="#${idOf(operation)}"><code>${method} ${escaped(path)}</code></a> ${escaped(operation.summary ?? "")}</li>`,
    );
    return `${heading}<ul>${links.join("\n")}</ul>`;
  });
  const sections = groups.flatMap(({ heading, routes }) => [
    heading,
    ...routes.map(({ path, method, operation }) => operationSection(method, path, operation, example(operation))),
  ]);
  // If a request and a reply share a schema, the document contains it twice. Show it once.
  const schemas = Object.entries(components.schemas).filter(
    ([name]) => !(name.endsWith("Input") && name.slice(0, -"Input".length) in components.schemas),
  );
  return `<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${escaped(info.title)} ${escaped(info.version)}: HTTP</title><style>${style}</style></head><body>
<h1>${escaped(info.title)} ${escaped(info.version)}</h1>
<p>${escaped(info.description ?? "")} Integers are decimal strings. The OpenAPI document is at <a href="/openapi.json">/openapi.json</a>.
This node also serves <a href="/">the dashboard</a>, and Prometheus metrics at <code>/metrics</code>.</p>
<p>To try a route, paste its example into a shell.${options.needsToken ? " Set <code>QUIPU_TOKEN</code> to an admin's token first." : ""}
The examples touch only names that begin with <code>docs-example</code>. If you paste one twice, its idempotency keys make that a retry. Reload this page for new ones.</p>
<nav>${contents.join("\n")}</nav>
${sections.join("\n")}
<h2>Schemas</h2>
${schemas.map(([name, schema]) => `<section id="${escaped(name)}"><h3>${escaped(name)}</h3>${fieldsOf(schema)}</section>`).join("\n")}
</body></html>
`;
}

function tagOf({ tags }: Operation): string {
  return tags?.[0] ?? "other";
}

function idOf({ operationId }: Operation): string {
  return escaped(operationId ?? "");
}

/** Returns the schema of a body. Each has one media type: JSON, text, or that of problem documents. */
function schemaOf({ content = {} }: Content = {}): Schema | undefined {
  return Object.values(content)[0]?.schema;
}

function operationSection(method: string, path: string, operation: Operation, example: string): string {
  const parameters = (operation.parameters ?? []).map(
    (parameter) =>
      `<li><code>${escaped(parameter.name)}</code> (${parameter.in}${parameter.required === true ? ", required" : ""}): ` +
      `${shown(parameter.schema)}. ${escaped(parameter.description ?? "")}</li>`,
  );
  const body = schemaOf(operation.requestBody);
  const replies = Object.entries(operation.responses).map(([status, reply]) => {
    const schema = schemaOf(reply);
    return `<li><code>${escaped(status)}</code> ${schema === undefined ? "" : shown(schema)}</li>`;
  });
  return `<section id="${idOf(operation)}"><h3><code>${method} ${escaped(path)}</code></h3>
<p>${escaped(operation.summary ?? "")}</p>
${parameters.length === 0 ? "" : `<ul>${parameters.join("\n")}</ul>`}
${body === undefined ? "" : `<p>Body: ${shown(body)}</p>`}
<p>Responses:</p><ul>${replies.join("\n")}</ul>
${example}</section>`;
}

/** Describes a schema in a sentence, followed by a list of its fields. */
function shown(schema: Schema): string {
  const { $ref: reference, items, properties, type } = schema;
  if (reference !== undefined) {
    const name = escaped(reference.split("/").at(-1) ?? "").replace(/Input$/, "");
    return `<a href="#${name}">${name}</a>`;
  }
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices !== undefined) return choices.map(shown).join(" or ");
  const values = schema.enum ?? (schema.const === undefined ? undefined : [schema.const]);
  if (values !== undefined) return values.map((value) => `<code>${escaped(JSON.stringify(value))}</code>`).join(" or ");
  if (items !== undefined) return `list of ${shown(items)}`;
  if (properties !== undefined) return `object ${fieldsOf(schema)}`;
  return escaped([type ?? "anything"].flat().join(" or "));
}

function fieldsOf(schema: Schema): string {
  if (schema.properties === undefined) return `<p>${shown(schema)}</p>`;
  const fields = Object.entries(schema.properties).map(([name, field]) => {
    const description = field.description === undefined ? "" : `. ${escaped(field.description)}`;
    const isRequired = schema.required?.includes(name) === true;
    return `<li><code>${escaped(name)}</code>${isRequired ? "" : " (optional)"}: ${shown(field)}${description}</li>`;
  });
  return `<ul>${fields.join("\n")}</ul>`;
}

const entities: Readonly<Record<string, string>> = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };

function escaped(text: string): string {
  return text.replace(/[&<>"]/g, (character) => entities[character] ?? character);
}

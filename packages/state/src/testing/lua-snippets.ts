/**
 * Reads the table test/support/lua-in-redis.txt, which has lines of Lua and the replies of Redis, and helps to compare
 * them with ours.
 */

export interface LuaSnippet {
  readonly source: string;
  /** The reply of Redis to {@link showing} this source. An error begins with `-`. */
  readonly reply: string;
}

/** Parses `table`, the text of the file. Each character stands for one byte. */
export function luaSnippets(table: string): readonly LuaSnippet[] {
  return table
    .split("\n\n")
    .slice(1)
    .map((entry) => {
      const [source = "", reply = ""] = entry.trimEnd().split("\n= ");
      return { source, reply };
    });
}

/**
 * Returns a script that reports, as one text, whether `source` failed and all its results. It is a single line, because
 * error messages contain line numbers.
 */
export function showing(source: string): string {
  const show = `
    local show
    show = function(...)
      local parts = {}
      for i = 1, select('#', ...) do
        local v = select(i, ...)
        if type(v) == 'string' then parts[i] = string.format('%q', v)
        elseif type(v) == 'table' then
          local t = {}
          for j = 1, #v do t[j] = show(v[j]) end
          parts[i] = '{' .. table.concat(t, ' ') .. '}'
        elseif type(v) == 'function' then parts[i] = 'function'
        else parts[i] = tostring(v) end
      end
      return table.concat(parts, ' ')
    end`;
  return `${show.replace(/\s+/g, " ")} return show(pcall(function() ${source} end))`;
}

/** Bytes that are not printable as `\xNN`. */
export function printable(text: string): string {
  return text.replace(/[^ -~]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

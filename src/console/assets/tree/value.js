// A value as what it is: text, JSON, XML, bytes, or gzip around one of them. A value is hostile, so all work on it is bounded.

import { html, useMemo, useState } from '../vendor/preact.js';
import { usePoll } from '../api.js';
import { bytes, plain } from '../format.js';
import { Choice, Empty } from '../parts.js';
import { indentedXml, xmlTokens } from './xml.js';

const UNPACKED_MAX = 4e6;
const JSON_MAX = 1e5;
const SHOWN_MAX = { Text: 3e5, JSON: JSON_MAX, XML: JSON_MAX, Hex: 64e3 };
const INDENT_MAX = 32;

export const fromBase64 = text => Uint8Array.from(atob(text ?? ''), it => it.charCodeAt(0));
export const toBase64 = data => btoa(Array.from(data, it => String.fromCharCode(it)).join(''));
export const toHex = data => Array.from(data, it => it.toString(16).padStart(2, '0')).join(' ');

/** The text of these bytes, or null if they are not text. */
export function toText(data) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(data);
    return /[\0-\x08\x0b\x0e-\x1f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

export function isJson(text) {
  try {
    return /^\s*[[{]/.test(text) && !!JSON.parse(text);
  } catch {
    return false;
  }
}

/** Indents the tokens as they are written. Parsing would round large numbers. */
function indented(text, show = coloured) {
  let depth = 0;
  const line = change => `\n${'  '.repeat(Math.min(INDENT_MAX, (depth += change)))}`;
  return text.match(/"(?:[^"\\]|\\.)*"|\[\]|\{\}|[[\]{},:]|[^\s[\]{},:]+/g).map((token, at, tokens) => {
    if (token === '{' || token === '[') return token + line(1);
    if (token === '}' || token === ']') return line(-1) + token;
    if (token === ',') return token + line(0);
    if (token === ':') return ': ';
    return show(token, tokens[at + 1]);
  });
}

const coloured = (token, next) => html`<span class=${next === ':' ? 'key' : token[0] === '"' ? 'string' : 'literal'}>${plain(token)}</span>`;

/** JSON with a line for each field. Any other text stays as it is. */
export const indentedText = text => (text.length <= JSON_MAX && isJson(text) ? indented(text, token => token).join('') : text);

export function dump(data) {
  return Array.from({ length: Math.ceil(data.length / 16) }, (_, line) => {
    const part = data.subarray(16 * line, 16 * line + 16);
    const letters = String.fromCharCode(...part).replace(/[^ -~]/g, '·');
    return `${(16 * line).toString(16).padStart(6, '0')}  ${toHex(part).padEnd(47)}  ${letters}`;
  }).join('\n');
}

export async function gunzip(data) {
  if (data[0] !== 0x1f || data[1] !== 0x8b) return null;
  // Small pieces: the stream unpacks each of them whole.
  let [at, size] = [0, 0];
  const pull = source => (at < data.length ? source.enqueue(data.subarray(at, (at += 1024))) : source.close());
  const transform = (part, sink) => ((size += part.length) > UNPACKED_MAX ? sink.error() : sink.enqueue(part));
  const stream = new ReadableStream({ pull }).pipeThrough(new DecompressionStream('gzip')).pipeThrough(new TransformStream({ transform }));
  return new Uint8Array(await new Response(stream).arrayBuffer());
}

export function download(data, name, suffix = 'bin') {
  const href = URL.createObjectURL(new Blob([data], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: `${name}.${suffix}` }).click();
  URL.revokeObjectURL(href);
}

function read(data, wish) {
  const text = toText(data);
  const xml = text !== null && data.length <= SHOWN_MAX.XML && xmlTokens(text);
  const views = [data.length <= JSON_MAX && isJson(text) && 'JSON', xml && 'XML', text !== null && 'Text', 'Hex'].filter(Boolean);
  const view = views.includes(wish) ? wish : views[0];
  const part = data.subarray(0, SHOWN_MAX[view]);
  const content = view === 'JSON' ? indented(text) : view === 'XML' ? indentedXml(xml) : view === 'Hex' ? dump(part) : plain(new TextDecoder().decode(part));
  return { views, view, shown: html`<pre class="value ${view.toLowerCase()}" tabindex="0" role="group" aria-label="Value">${content}</pre>` };
}

export function Value({ node }) {
  const [wish, setWish] = useState();
  const stored = useMemo(() => fromBase64(node.value), [node.value]);
  const gzip = usePoll(() => gunzip(stored), stored, 0);
  const data = (!gzip.error && gzip.data) || stored;
  const { views, view, shown } = useMemo(() => read(data, wish), [data, wish]);
  if (stored.length === 0) return html`<${Empty}>The value is ${node.value === null ? 'null' : 'empty'}.<//>`;
  const notes = [
    bytes(stored.length),
    data !== stored && `gunzipped to ${bytes(data.length)}`,
    gzip.error && `gzip that is damaged or holds more than ${bytes(UNPACKED_MAX)}`,
    data.length > SHOWN_MAX[view] && `the first ${bytes(SHOWN_MAX[view])} are shown`,
  ];
  return html`
    <div class="tools inset">
      <${Choice} label="Show as" options=${views} value=${view} onChoose=${setWish} />
      <span class="soft grow">${notes.filter(Boolean).join(', ')}</span>
      <button onClick=${() => download(stored, node.path.split('/').pop())}>Download</button>
    </div>
    ${shown}`;
}

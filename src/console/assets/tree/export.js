// A subtree as the JSON lines that `ringkeeper shell cp -r json:FILE` reads.

import { html, useEffect, useRef } from '../vendor/preact.js';
import { get } from '../api.js';
import { bytes, childOf, count, plain, plural } from '../format.js';
import { Dialog, Notice } from '../parts.js';
import { download, fromBase64, toText } from './value.js';

/** Each znode takes a request, and the file is made in memory. */
const ZNODES_MAX = 5000;
const BYTES_MAX = 5e7;

/** Each page begins behind a name, so no child is missed while others come and go. @param {string} path */
async function childrenOf(path) {
  const names = new Set();
  for (let after = ''; ; ) {
    /** @type {{ rows: { name: string }[], total: number }} */
    const { rows, total } = await get('children', { path, after });
    rows.forEach(it => names.add(it.name));
    if (rows.length === total || names.size > ZNODES_MAX) return names;
    after = rows[rows.length - 1].name;
  }
}

/** An entry as `ringkeeper shell` writes it. @param {{ scheme: string, id: string, perms: number }} entry */
const aclText = ({ scheme, id, perms }) => `${scheme}:${id}:${[...'cdrwa'].filter(it => perms & (1 << 'rwcda'.indexOf(it))).join('')}`;

/** Paths are relative to `top`. @param {string} top @param {{ current: boolean }} isCancelled */
async function linesOf(top, isCancelled) {
  /** @type {object[]} */
  const lines = [];
  const paths = [top];
  for (const path of paths) {
    if (isCancelled.current) break;
    if (paths.length > ZNODES_MAX) throw new Error('The subtree has grown too large. Nothing was exported.');
    // A znode may have been deleted since its parent was listed.
    const node = await get('node', { path }).catch(error => (error.status === 404 && path !== top ? null : Promise.reject(error)));
    if (!node || node.owner || path === '/zookeeper') continue;
    const text = toText(fromBase64(node.value));
    const value = node.value === null ? {} : text === null ? { base64: node.value } : { value: text };
    lines.push({ path: path.slice(top === '/' ? 0 : top.length) || '/', ...value, acl: node.acl.map(aclText) });
    for (const name of node.children > 0 ? await childrenOf(path) : []) paths.push(childOf(path, name));
  }
  return lines.map((line, at) => `${JSON.stringify(at === 0 ? { ...line, znodes: lines.length } : line)}\n`).join('');
}

/** @param {{ node: { path: string, descendants: number, bytes: number }, onClose: () => void }} props */
export function Export({ node, onClose }) {
  const fits = node.descendants < ZNODES_MAX && node.bytes <= BYTES_MAX;
  const isCancelled = useRef(false);
  useEffect(() => () => (isCancelled.current = true), []);
  const save = async () => {
    const lines = await linesOf(node.path, isCancelled);
    if (!isCancelled.current) download(lines, node.path.split('/').pop() || 'root', 'jsonl');
  };
  return html`
    <${Dialog} title="Export ${plain(node.path)}" action="Export" isReady=${fits} onSubmit=${save} onClose=${onClose}>
      <p>${plural(node.descendants + 1, 'znode')} with ${bytes(node.bytes)}, as JSON lines for <code>ringkeeper shell cp -r json:FILE PATH</code>.</p>
      <p class="soft">The file has the values and their ACLs, so keep it private. Ephemerals are left out. The znodes are read one after the other, so this is no backup of one moment.</p>
      ${!fits && html`
        <${Notice} tone="warning">
          The console exports up to ${count(ZNODES_MAX)} znodes and ${bytes(BYTES_MAX)}. Use <code>ringkeeper shell cp -r PATH json:FILE</code>.
        <//>`}
    <//>`;
}

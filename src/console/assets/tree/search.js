// A search on the server. Each request searches a part of the tree; closing the results ends it.

import { html, useEffect, useState } from '../vendor/preact.js';
import { get } from '../api.js';
import { plain, plural } from '../format.js';
import { Card, Failure, Path, Table } from '../parts.js';

const FOUND_MAX = 500;

const COLUMNS = [
  ['Path', it => html`<${Path} path=${it.path} />`, 'wrap'],
  ['Value', it => html`<span class="mono soft">${plain(it.excerpt)}</span>`, 'wrap'],
];

export function Search({ query, onClose }) {
  const [{ found, searched, unsearched, state, error }, setState] = useState({ found: [], searched: 0 });
  useEffect(() => {
    let isOver;
    const step = async (before, from) => {
      const part = await get('search', { ...query, from }).catch(caught => ({ error: caught, found: [], searched: 0 }));
      if (isOver) return;
      const now = { found: [...before.found, ...part.found], searched: before.searched + part.searched, error: part.error };
      now.unsearched = (before.unsearched ?? 0) + (part.unsearched ?? 0);
      now.state = part.error ? 'Failed after' : part.next == null ? 'Searched' : now.found.length >= FOUND_MAX ? 'Stopped after' : null;
      setState(now);
      if (!now.state) step(now, part.next);
    };
    step({ found: [], searched: 0 }, 0);
    return () => (isOver = true);
  }, [query]);
  const aside = html`<span role="status">${state ?? 'Searching…'} ${plural(searched, 'znode')}</span><button onClick=${onClose}>Close</button>`;
  return html`
    <${Failure} error=${error} />
    <${Card} title="${plural(found.length, 'match', 'matches')} below ${plain(query.path)}" aside=${aside}>
      <${Table} label="Matches" columns=${COLUMNS} rows=${found} empty=${state === 'Searched' ? 'Nothing that you may read matches.' : 'Nothing yet.'} />
      ${query.values && unsearched > 0 && html`
        <p class="foot">The content of ${plural(unsearched, 'gzip value')} is too large, and was not searched. Use <code>ringkeeper shell grep</code>.</p>`}
    <//>`;
}

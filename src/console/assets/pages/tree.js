// The tree: the children of a znode on the left, the znode itself on the right. The address is the path, and then any search.

import { html, useEffect, useMemo, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { parentOf, treeUrl } from '../format.js';
import { Choice, Filter, Heading } from '../parts.js';
import { Children } from '../tree/children.js';
import { Crumbs } from '../tree/crumbs.js';
import { Outline } from '../tree/outline.js';
import { Search } from '../tree/search.js';
import { Znode } from '../tree/znode.js';

function Chosen({ path, me, onNode }) {
  const node = useApi('node', { path });
  useEffect(() => void ((node.data || node.error) && onNode(node.data)), [node.data, node.error]);
  return html`<${Znode} path=${path} node=${node} isWritable=${me.mode === 'write'} />`;
}

export default function Tree({ rest, query, me }) {
  const path = rest.replace(/(.)\/$/, '$1');
  const [round, setRound] = useState(0);
  const search = useMemo(() => {
    const asked = new URLSearchParams(query);
    return asked.get('search') && { path, text: asked.get('search'), values: asked.has('values') };
  }, [path, query, round]);
  const [text, setText] = useState(search?.text ?? '');
  const [where, setWhere] = useState(search?.values ? 'Values' : 'Names');
  // A znode without children is shown among its siblings.
  const [listed, setListed] = useState();
  const [view, setView] = useState(localStorage.getItem('tree') ?? 'List');
  const choose = it => (localStorage.setItem('tree', it), setView(it));
  const onSubmit = event => {
    event.preventDefault();
    if (text.startsWith('/') && where === 'Names') location.hash = treeUrl(text);
    else if (!text) location.hash = treeUrl(path);
    else {
      const address = `${treeUrl(search ? path : listed ?? path)}?search=${encodeURIComponent(text)}${where === 'Values' ? '&values' : ''}`;
      if (new URL(address, location).href === location.href) setRound(round + 1);
      else location.hash = address;
    }
  };
  return html`
    <${Heading} title="Tree" lead="Znodes with their values, watchers and history.">
      <form class="tools" role="search" onSubmit=${onSubmit}>
        <${Filter} label="Search, or go to a /path" value=${text} onText=${setText} />
        <${Choice} label="Search in" options=${['Names', 'Values']} value=${where} onChoose=${setWhere} />
        <button>Search</button>
      </form>
    <//>
    <div class="tools">
      <${Choice} label="View" options=${['List', 'Outline']} value=${view} onChoose=${choose} /><${Crumbs} path=${path} urlOf=${treeUrl} />
    </div>
    ${search ? html`<${Search} key="${path} ${query} ${round}" query=${search} onClose=${() => (location.hash = treeUrl(path))} />` : html`
      <div class="panes">
        ${view === 'Outline'
          ? html`<nav class="card outline" aria-label="Outline"><${Outline} path="/" chosen=${path} onList=${() => choose('List')} /></nav>`
          : html`<section class="card children">${listed && html`<${Children} key=${listed} path=${listed} chosen=${path} />`}</section>`}
        <${Chosen} key=${path} path=${path} me=${me} onNode=${node => setListed(node?.children ? path : parentOf(path))} />
      </div>`}`;
}

import 'uplot/dist/uPlot.min.css';
import './styles.css';

import { options, render } from 'preact';
import { App } from './app';
import { visible } from './format';

// Every text node passes here, so no view can forget to escape record data.
options.vnode = node => {
  const props: unknown = node.props;
  if (typeof props === 'string') Object.assign(node, { props: visible(props) });
};

render(<App />, document.body);

"""A folder name that needs quoting in scripts and configuration files."""

AWKWARD = 'my runs: it\'s "é" $x;#%s&(a)[b]*{c}\\n'

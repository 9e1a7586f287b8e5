UPDATE hosts SET name = replace(name, '.lan', '');

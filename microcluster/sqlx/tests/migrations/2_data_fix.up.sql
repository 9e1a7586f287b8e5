UPDATE hosts SET name = name || '.lan';
